import { join } from "node:path";
import { expect, test } from "vitest";
import { clusterPorts, pidOfNode, start } from "../../e2e/support.js";
import { clientOf } from "../../support/client.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { hasBrowser, useBrowser } from "./support/browser.js";

const open = useBrowser();

test.runIf(hasBrowser)(
  "shows failed nodes, a new leader, quorum loss and the loss of its own node",
  async () => {
    const folder = join(temporaryFolder(), "data");
    const { port, httpPort } = await clusterPorts();
    const ports = ["--port", String(port), "--http-port", String(httpPort)];
    const cluster = start(["cluster", "--data", folder, ...ports]);
    await cluster.says(/Ctrl-C stops/);
    const kill = (id: number) => process.kill(pidOfNode(folder, id), "SIGKILL");
    const client = clientOf([`127.0.0.1:${port}`]);

    const leader = Number((await client.leader()).id);
    const [serving = 0, other = 0] = [1, 2, 3].filter((id) => id !== leader);
    const page = await open(`http://127.0.0.1:${httpPort + serving - 1}/#/cluster`, { phone: true });
    const row = (id: number) => page.getByRole("row", { name: `Node ${id}` });
    await page.getByText("No problems found").waitFor();
    await row(leader).getByText("leader").waitFor();
    expect(await page.title()).toContain("Cluster · ");

    kill(leader);
    await row(leader).getByText("no response").waitFor();
    await row(serving).or(row(other)).getByText("leader", { exact: true }).waitFor();
    await page.getByText("2 of 3 voters respond, 2 are needed: the next failure stops all writes.").waitFor();

    kill(other);
    await page.getByText("The cluster has no leader.").waitFor();
    await page.getByText("1 of 3 voters respond, 2 are needed.").waitFor();

    const again = new RegExp(`start it again: (.* --id ${other} .*)`);
    const [, command = ""] = await cluster.says(again);
    start(command.split(" ").slice(2));
    await page.getByText("The cluster has no leader.").waitFor({ state: "detached" });

    // The node that serves the page is killed last.
    kill(serving);
    await page.getByText("The node does not respond.").waitFor();
    await row(other).waitFor();
  },
);
