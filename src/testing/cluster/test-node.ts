// A node of a test cluster, as a test sees it.

import type { NodeId } from "../../raft/core/types.js";
import type { CallOptions } from "../../raft/runtime/calls/calls.js";
import type { Clock, StateMachine } from "../../raft/runtime/ports.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import type { MemoryLog } from "../memory-log.js";
import type { NodeProcess } from "./node-process.js";

/** A running node. Its methods advance the simulated time as far as they need. A restart replaces it with a new object. */
export class TestNode<M extends StateMachine = StateMachine> {
  readonly id: NodeId;
  /** The node's simulated clock. Its timers stop when the node crashes. */
  readonly clock: Clock;
  /** The node's log. Set `held` to delay its writes, or call `fail`. */
  readonly log: MemoryLog;
  readonly #process: NodeProcess;

  constructor(
    process: NodeProcess,
    /** The production runtime. Its calls do not advance the time: wrap those that must wait for a timer in `cluster.run`. */
    readonly raft: RaftNode,
    /** The state machine of this node. */
    readonly machine: M,
  ) {
    this.#process = process;
    this.id = process.id;
    this.clock = process.clock;
    this.log = process.log;
  }

  /**
   * Sends a command to this node's leader, and returns the state machine's result.
   * @throws RaftNodeError `noLeader` if no leader is reachable before the deadline; otherwise as `RaftNode.propose`.
   */
  async propose(command: Uint8Array | string, options?: CallOptions): Promise<Buffer> {
    const { result } = await this.#process.call(() =>
      this.#process.client.write(Buffer.from(command), options),
    );
    return Buffer.from(result);
  }

  /** Waits until this node has applied every acknowledged write, then returns what `reader` reads from its state machine. */
  async read<T>(reader: (machine: M) => T, options?: CallOptions): Promise<Awaited<T>> {
    return await this.#process.call(() => this.#process.client.read(() => reader(this.machine), options));
  }

  /** Takes a snapshot and compacts the log. A restart then restores the snapshot, and lagging followers are sent it. */
  compact(): Promise<void> {
    return this.#process.call(async () => {
      await this.raft.takeSnapshot();
      await this.raft.compact();
    });
  }
}
