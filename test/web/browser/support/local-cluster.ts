// Runs the three processes of the command `cluster`, so that a test can kill or freeze the node that serves its page.

import { join } from "node:path";
import { vi } from "vitest";
import { clusterPorts, pidOfNode, start } from "../../../e2e/support.js";
import { clientOf } from "../../../support/client.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";

export async function startLocalCluster() {
  const folder = join(temporaryFolder(), "data");
  const { port, httpPort } = await clusterPorts();
  const cluster = start(["cluster", "--data", folder, "--port", `${port}`, "--http-port", `${httpPort}`]);
  const printed = await Promise.all(
    [1, 2, 3].map((id) => cluster.says(new RegExp(`node ${id}: (http\\S+)`))),
  );
  const client = clientOf([0, 1, 2].map((more) => `127.0.0.1:${port + more}`));
  // The responding node may not have heard from the new leader yet.
  const leader = await vi.waitUntil(async () => (await client.leader()).id, { timeout: 60_000 });
  return {
    cluster,
    leader: Number(leader),
    client,
    /** Returns the URL of a page, at the address that the command has printed. */
    url: (id: number, page: string) => `${printed[id - 1]?.[1]}#/${page}`,
    signal: (id: number, signal: NodeJS.Signals) => process.kill(pidOfNode(folder, id), signal),
  };
}
