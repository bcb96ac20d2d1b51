import { expect, test } from "vitest";
import { start } from "../../e2e/support.js";
import { hasBrowser, useBrowser } from "./support/browser.js";
import { startLocalCluster } from "./support/local-cluster.js";

const open = useBrowser();

test.runIf(hasBrowser)(
  "survives its own node, and shows a new leader and the loss of the quorum",
  async () => {
    const { cluster, leader, url, signal } = await startLocalCluster();
    const [serving = 0, other = 0] = [1, 2, 3].filter((id) => id !== leader);
    const page = await open(url(leader, "cluster"), { phone: true });
    const row = (id: number) => page.getByRole("row", { name: `Node ${id}` });
    await page.getByText("No problems found").waitFor();
    await row(leader).getByText("leader").waitFor();
    expect(await page.title()).toContain("Cluster · ");

    signal(leader, "SIGKILL");
    await page.waitForURL(url(serving, "cluster"));
    await row(leader).getByText("no response").waitFor();
    await row(serving).or(row(other)).getByText("leader", { exact: true }).waitFor();
    await page.getByText("2 of 3 voters respond, 2 are needed: the next failure stops all writes.").waitFor();

    signal(other, "SIGKILL");
    await page.getByText("The cluster has no leader.").waitFor();
    await page.getByText("1 of 3 voters respond, 2 are needed.").waitFor();

    const [, command = ""] = await cluster.says(new RegExp(`start it again: (.* --id ${other} .*)`));
    start(command.split(" ").slice(2));
    await page.getByText("The cluster has no leader.").waitFor({ state: "detached" });
  },
);

test.runIf(hasBrowser)(
  "a write to a frozen node has an unknown outcome, and its key is loaded again",
  async () => {
    const { leader, client, url, signal } = await startLocalCluster();
    await Promise.all([client.set("saved", "old"), client.set("deleted", "old")]);
    const [saving, deleting] = await Promise.all([
      open(url(leader, "keys/saved")),
      open(url(leader, "keys/deleted")),
    ]);
    await saving.getByRole("button", { name: "Edit" }).click();
    await saving.getByLabel("Value").fill("new");
    await deleting.getByRole("button", { name: "Delete" }).click();

    signal(leader, "SIGSTOP");
    try {
      await saving.getByRole("button", { name: "Save" }).click();
      await deleting.getByRole("dialog").getByRole("button", { name: "Delete" }).click();
      for (const page of [saving, deleting]) await page.getByText("The outcome is unknown").waitFor();
    } finally {
      signal(leader, "SIGCONT");
    }
    // The node may have dropped the writes, so another client makes sure that they take effect late.
    await Promise.all([client.set("saved", "new"), client.delete("deleted")]);
    await saving.getByText(/The key now has the value of revision \d+: new/).waitFor();
    await deleting.getByText("There is no such key.").waitFor();
    expect([saving.url(), deleting.url()]).toEqual([url(leader, "keys/saved"), url(leader, "keys/deleted")]);
  },
);
