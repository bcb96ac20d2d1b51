// A replicated counter, as a minimal example of embedding. `startCounter` runs one node.

import { embedRaftNode, MemoryStateMachine } from "raft-node";

/** The state lives in memory. After a restart, it is rebuilt from a snapshot and the log. */
export class Counter {
  total = 0;

  apply(command: Buffer) {
    const number = Number(command.toString());
    // Throwing would stop every node, so an invalid command returns an error message instead.
    if (!Number.isSafeInteger(number)) return "not a whole number";
    this.total += number;
    return String(this.total);
  }

  snapshot() {
    return String(this.total);
  }

  restore(snapshot: Buffer) {
    this.total = Number(snapshot.toString());
  }
}

export function startCounter(id: number, dataDir: string, members: Map<number, string>) {
  const listen = members.get(id) ?? "127.0.0.1:0";
  const stateMachine = () => new MemoryStateMachine(new Counter());
  return embedRaftNode({ id, clusterId: "counter", dataDir, listen, members, stateMachine });
}
