import { expect, test } from "vitest";
import { defineMachine, embedRaftNode, startRaftHost } from "../../../src/index.js";
import { jobNodeOptions } from "../../server/jobs.js";
import { hasBrowser, useBrowser } from "./support/browser.js";

const open = useBrowser();
const MARKUP = "<img src=a/b onerror=alert(1)>";

test.runIf(hasBrowser)(
  "an embedded node shows its version, pages through a table and saves a backup",
  async () => {
    await using node = await embedRaftNode(await jobNodeOptions());
    await Promise.all(
      Array.from({ length: 105 }, (_, at) => node.commands.add({ id: BigInt(at), title: MARKUP })),
    );
    const page = await open(`http://127.0.0.1:${node.httpAddress?.port}/`);
    await page.getByText("machine 2, enabled 2").waitFor();
    expect(await page.locator("nav a").allTextContents()).toEqual(["Cluster", "State", "Operate"]);
    await page.getByRole("link", { name: "State" }).click();
    await page.getByRole("table").getByRole("link", { name: "jobs" }).click();
    await page.getByText('["mail",99n]').waitFor();
    await page.getByRole("button", { name: "Next" }).click();
    await page.getByRole("row", { name: '["mail",104n]' }).getByText(MARKUP).waitFor();
    await page.getByRole("searchbox").fill('["mail",98n]');
    await page.keyboard.press("Enter");
    await page.getByText('["mail",98n]').waitFor();

    await page.getByRole("link", { name: "Operate" }).click();
    await page.getByRole("button", { name: "Download" }).click();
    const download = page.waitForEvent("download");
    await page.getByRole("dialog").getByRole("button", { name: "Download" }).click();
    expect((await download).suggestedFilename()).toMatch(/^jobs-\d+\.backup$/);
  },
);

test.runIf(hasBrowser)("the page of a group links to each value of its state in memory", async () => {
  const { members, ...options } = await jobNodeOptions();
  const machine = defineMachine({ initial: { owners: new Map([[MARKUP, 7n]]) }, commands: {} });
  await using host = await startRaftHost({ ...options, machine, console: "read-only" });
  await host.createGroup({ id: 5, members });
  const page = await open(`http://127.0.0.1:${host.httpAddress?.port}/#/groups/5`, { phone: true });
  await page.getByText("machine 1, enabled 1").waitFor();
  await page.getByRole("link", { name: "owners" }).click();
  await page.getByRole("link", { name: MARKUP }).click();
  await page.reload();
  expect(await page.locator("pre").textContent()).toBe("7n");
});
