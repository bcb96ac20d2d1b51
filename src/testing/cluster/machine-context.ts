// What a test cluster and the simulator give to the factory of a state machine.

import type { NodeId } from "../../raft/core/types.js";

/** The argument of a function that creates a state machine for a test. */
export interface MachineContext {
  readonly id: NodeId;
  /**
   * The path of a real folder for the machine's files, which the machine must create. After a crash, it has what `kill -9` would
   * leave. It is deleted when the cluster is closed.
   */
  readonly dir: string;
  /** Stands in for the node's disk without files: it is empty at the first start, and keeps its entries across crashes. */
  readonly storage: Map<string, Uint8Array>;
}
