// The nodes of a test cluster, with what leases need beyond it: a process that can freeze, and requests that wait while it does.

import assert from "node:assert";
import type { Machine } from "../../../../../src/database/index.js";
import { RaftNodeError } from "../../../../../src/raft/runtime/errors.js";
import { SILENT } from "../../../../../src/raft/runtime/options.js";
import { intercept } from "../../../../../src/testing/cluster/intercept.js";
import type { MachineDriver } from "../../../../../src/testing/cluster/machine-driver.js";
import type { TestReplica } from "../../../../../src/testing/cluster/test-replica.js";
import { typedDriver } from "../../../../../src/testing/cluster/typed-driver.js";
import type { World } from "../../../../../src/testing/cluster/world.js";
import { ProcessClock } from "../../../../../src/testing/time/process-clock.js";
import type { Process } from "../../../../../src/testing/time/scheduler.js";
import type { Clock } from "../../../../../src/util/clock.js";
import type { Judge } from "./judge.js";

export interface LeaseNode {
  readonly replica: TestReplica;
  readonly process: Process;
  readonly clock: ProcessClock;
  /** The periodic timers that the replica has started and not cancelled. */
  readonly timers: ReadonlySet<unknown>;
}

export class Nodes {
  readonly #started: LeaseNode[] = [];

  constructor(
    private readonly world: World,
    private readonly judge: Judge,
  ) {}

  get running(): LeaseNode[] {
    return this.#started.filter(({ process }) => process.alive);
  }

  /** The nodes that believe that they lead. */
  get leaders(): LeaseNode[] {
    return this.running.filter(({ replica }) => replica.raft.isLeader);
  }

  driver(machine: Machine): MachineDriver<TestReplica> {
    const driver = typedDriver(machine, SILENT);
    return {
      ...driver,
      open: async (context) => {
        const opened = await driver.open(context);
        const { stateMachine } = opened;
        return {
          ...opened,
          stateMachine: intercept(stateMachine, {
            apply: async (...args) => {
              const results = await stateMachine.apply(...args);
              this.judge.applied(stateMachine.appliedIndex, Object(stateMachine).state);
              return results;
            },
          }),
          connect: (process, raft) => {
            const timers = trackPeriodicTimers(process.clock);
            const replica = opened.connect(process, raft);
            replica.clock.soon(() => this.#add(replica, timers));
            return replica;
          },
        };
      },
    };
  }

  /** Runs a request on a node, after the network's latency and any freeze. */
  deliver<T>({ process }: LeaseNode, request: () => Promise<T>): Promise<T> {
    const { time, network } = this.world;
    return new Promise((resolve, reject) => {
      if (!process.alive) throw new RaftNodeError("noLeader", `${process.name} is down`);
      const unlink = process.whenEnded(() =>
        reject(new RaftNodeError("outcomeUnknown", `${process.name} crashed`)),
      );
      time.after(network.latencyMs(), process, () => void request().then(resolve, reject).finally(unlink));
    });
  }

  /** It must run in an event of the node, whose owner is the node's process. */
  #add(replica: TestReplica, timers: ReadonlySet<unknown>): void {
    const { id, clock, raft } = replica;
    const process = this.world.time.current;
    assert(process !== undefined && clock instanceof ProcessClock);
    const node = { replica, process, clock, timers };
    this.#started.push(node);
    // The other nodes forward their requests to this object.
    const remote = intercept(raft, { propose: (...args) => this.deliver(node, () => raft.propose(...args)) });
    this.world.running.set(id, remote);
  }
}

function trackPeriodicTimers(clock: Clock): ReadonlySet<unknown> {
  const timers = new Set<unknown>();
  const every = clock.every.bind(clock);
  clock.every = (periodMs, run) => {
    const cancel = every(periodMs, run);
    timers.add(cancel);
    return () => {
      timers.delete(cancel);
      cancel();
    };
  };
  return timers;
}
