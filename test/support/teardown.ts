// Closes real nodes when their test ends. A leader whose peers are closing too would wait a whole election timeout for a successor.

import { onTestFinished } from "vitest";
import type { RaftNode } from "../../src/raft/runtime/raft-node.js";

interface Replica {
  readonly node: RaftNode;
}

interface Host {
  groups(): readonly { readonly id: bigint }[];
  group(id: bigint): Replica | undefined;
}

export function closeAfterTest(running: (Replica | Host) & { close(): Promise<void> }): void {
  onTestFinished(() => {
    const replicas =
      "node" in running ? [running] : running.groups().flatMap(({ id }) => running.group(id) ?? []);
    for (const replica of replicas) skipHandOver(replica);
    return running.close();
  });
}

/** A failed leader closes without transferring its leadership. */
export function skipHandOver({ node }: Replica): void {
  if (node.isLeader && node.membership.voters.length > 1) node.fail(new Error("the test has ended"));
}
