import { fromBinary, toBinary } from "@bufbuild/protobuf";
import { expect, onTestFinished, test } from "vitest";
import { verifyBackup } from "../../../src/admin/backup/backups.js";
import { ClusterResponseSchema, Role } from "../../../src/gen/raftnode/metrics_pb.js";
import { clientOf } from "../../support/client.js";
import { hasBrowser, useBrowser } from "./support/browser.js";
import { startConsoles } from "./support/console-cluster.js";

const open = useBrowser();

test.runIf(hasBrowser)(
  "transfers leadership, replaces members, downloads a backup and compacts the log",
  async () => {
    const { cluster, url } = await startConsoles(onTestFinished);
    const client = clientOf(cluster.endpoints);
    await client.set("a", "1");
    const first = await cluster.leader();
    const serving = (await cluster.follower()).node.id;
    const page = await open(url(serving, "operate"));
    const dialog = page.getByRole("dialog");
    const confirm = (name: string) => dialog.getByRole("button", { name, exact: true }).click();
    // The page learns only in the next frame that its dialog has closed, and would then close the next one.
    const closed = () => page.locator("dialog").waitFor({ state: "detached" });
    const row = (id: bigint) => page.getByRole("row", { name: `Node ${id}` });

    await page.getByRole("button", { name: "Transfer" }).click();
    await dialog.getByText(`Node ${first} is the leader.`).waitFor();
    await dialog.getByRole("combobox").selectOption(`${serving}`);
    // The page may see no leader during a transfer.
    await page.route("**/*RaftMetricsService/Cluster", async (route) => {
      const response = fromBinary(ClusterResponseSchema, await (await route.fetch()).body());
      for (const { metrics } of response.nodes) if (metrics !== undefined) metrics.role = Role.FOLLOWER;
      const body = Buffer.from(toBinary(ClusterResponseSchema, response));
      await route.fulfill({ contentType: "application/proto", body });
    });
    await page.getByText("There is no leader.").waitFor();
    await page.unrouteAll({ behavior: "wait" });
    expect(await dialog.getByRole("combobox").inputValue()).toBe(`${serving}`);
    await confirm("Transfer");
    await page.getByRole("status").getByText(`Leadership was transferred to node ${serving}.`).waitFor();
    await closed();

    await row(first).getByRole("button", { name: "Replace" }).click();
    await dialog.getByLabel("Node ID").fill(`${first}`);
    await dialog.getByLabel("Address").fill(cluster.address(first));
    await confirm("Replace");
    await dialog.getByText("cannot be replaced by itself").waitFor();
    await dialog.getByLabel("Node ID").fill("4");
    await dialog.getByLabel("Address").fill(cluster.address(4n));
    await confirm("Replace");
    await dialog.getByText("nothing responds there").waitFor();
    await cluster.startNode(4n, { join: true });
    await confirm("Replace");
    await page.getByText(`Node 4 has replaced node ${first}`).waitFor();
    await row(4n).getByText("voter").waitFor();
    await row(first).waitFor({ state: "detached" });
    await closed();

    const address = cluster.address(4n);
    await cluster.stopNode(4n);
    await cluster.startNode(5n, { join: true, at: address });
    await row(4n).getByRole("button", { name: "Replace" }).click();
    await dialog.getByLabel("Node ID").fill("5");
    await dialog.getByLabel("Address").fill(address);
    await confirm("Replace");
    await page.getByText("Node 5 has replaced node 4").waitFor();
    await closed();

    await page.getByRole("button", { name: "Download" }).click();
    const saved = page.waitForEvent("download");
    await confirm("Download");
    const { store } = await verifyBackup(await (await saved).path());
    expect(store?.keys).toBe(1n);
    await closed();

    await page.setViewportSize({ width: 390, height: 500 });
    await page.getByRole("button", { name: "Compact" }).click();
    await confirm("Compact");
    const done = page.getByText("The log begins with entry");
    await done.waitFor();
    // The result must be visible after a click at the bottom of the page.
    await expect.poll(async () => (await done.boundingBox())?.y ?? -1).toBeGreaterThan(0);
  },
);

test.runIf(hasBrowser)("the notice of a transfer ends when the new leader stops", async () => {
  const { cluster, url } = await startConsoles(onTestFinished);
  const serving = await cluster.leader();
  const next = (await cluster.follower()).node.id;
  const page = await open(url(serving, "operate"));
  await page.getByRole("button", { name: "Transfer" }).click();
  await page.getByRole("dialog").getByRole("combobox").selectOption(`${next}`);
  await page.getByRole("dialog").getByRole("button", { name: "Transfer" }).click();
  const notice = page.getByText(`Leadership was transferred to node ${next}.`);
  await notice.waitFor();
  await cluster.stopNode(next);
  await notice.waitFor({ state: "detached" });
});
