// How the test cluster and the simulator create and inspect a user's state machine.

import type { NodeId } from "../../core/types.js";
import { MemoryStateMachine } from "../../node/memory-state-machine.js";
import type { StateMachine } from "../../node/ports.js";
import type { RaftNode } from "../../node/raft-node.js";
import type { NodeProcess } from "./node-process.js";
import { TestNode } from "./test-node.js";

export interface MachineContext {
  readonly id: NodeId;
  /** Stands in for the node's disk: it is empty at the first start, and keeps its entries across crashes. */
  readonly storage: Map<string, Uint8Array>;
}

/** Creates a new state machine for every start of every node. */
export type MachineFactory<M extends StateMachine = StateMachine> = (
  context: MachineContext,
) => M | Promise<M>;

export interface OpenMachine<N> {
  readonly stateMachine: StateMachine;
  /** Returns the replicated state, or undefined if only a snapshot reveals it. */
  state(): unknown;
  /** Creates the object that tests use, once the node has started. */
  connect(process: NodeProcess, raft: RaftNode): N;
}

export interface MachineDriver<N> {
  open(context: MachineContext): Promise<OpenMachine<N>>;
}

export function factoryDriver<M extends StateMachine>(
  factory: MachineFactory<M>,
): MachineDriver<TestNode<M>> {
  const seen = new WeakSet<M>();
  return {
    async open(context) {
      const machine = await factory(context);
      if (typeof machine?.appliedIndex !== "bigint") {
        throw new TypeError(
          "machine must return a StateMachine, as in `() => new MemoryStateMachine(new State())`",
        );
      }
      if (seen.has(machine)) throw new TypeError("machine must return a new state machine on every call");
      seen.add(machine);
      return {
        stateMachine: machine,
        state: () => (machine instanceof MemoryStateMachine ? machine.state : undefined),
        connect: (process, raft) => new TestNode(process, raft, machine),
      };
    },
  };
}
