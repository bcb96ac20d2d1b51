// A map of bytes in memory, which is written with `node.propose` or `replica.write`. It needs only the package's entry point.

import { randomUUID } from "node:crypto";
import { embedRaftNode, MemoryStateMachine } from "raft-node";
import { MapState, mapCommand } from "./map-state.js";
import type { NodeOptions, Workload } from "./workloads.js";

export async function startMap(options: NodeOptions): Promise<Workload> {
  const replica = await embedRaftNode({
    ...options,
    stateMachine: () => new MemoryStateMachine(new MapState()),
  });
  let written = 0;
  const next = (value: Uint8Array): Uint8Array => {
    written += 1;
    return mapCommand(written, value);
  };
  return {
    ...replica,
    writer: { propose: (value) => replica.node.propose(next(value)) },
    writersByKeys: {
      none: { propose: (value) => replica.write(next(value)) },
      new: { propose: (value) => replica.write(next(value), { idempotencyKey: randomUUID() }) },
    },
  };
}
