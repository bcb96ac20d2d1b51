// A map of bytes in memory, which is written with `node.propose`. It needs only the package's entry point.

import { embedRaftNode, MemoryStateMachine } from "raft-node";
import { MapState, mapCommand } from "./map-state.js";
import type { NodeOptions, Workload } from "./workloads.js";

export async function startMap(options: NodeOptions): Promise<Workload> {
  const replica = await embedRaftNode({
    ...options,
    stateMachine: () => new MemoryStateMachine(new MapState()),
  });
  let written = 0;
  const propose = (value: Uint8Array): Promise<unknown> => {
    written += 1;
    return replica.node.propose(mapCommand(written, value));
  };
  return { ...replica, writer: { propose } };
}
