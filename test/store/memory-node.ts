// A single placement center node without sockets or an on-disk log. Its services are called in memory, and its clock advances
// only when a test moves it.

import { createRouterTransport, type Transport } from "@connectrpc/connect";
import { RaftNode } from "../../src/raft/runtime/raft-node.js";
import { LeaderCalls } from "../../src/server/services/leader/leader-calls.js";
import { membershipCalls } from "../../src/server/services/membership/membership-calls.js";
import type { EtcdParts } from "../../src/store/etcd/etcd-parts.js";
import { etcdRoutes } from "../../src/store/etcd/etcd-routes.js";
import { encodeAllowFormat } from "../../src/store/kv/commands/kv-command.js";
import type { KvHistoryLimits } from "../../src/store/kv/history/kv-history.js";
import { NEWEST_COMMAND_FORMAT } from "../../src/store/kv/kv-formats.js";
import { KvStateMachine } from "../../src/store/kv/kv-state-machine.js";
import { KvWriter } from "../../src/store/kv/kv-writer.js";
import { kvRoutes } from "../../src/store/kv/service/kv-service.js";
import { ManualClock } from "../../src/testing/manual-clock.js";
import { MemoryNetwork } from "../../src/testing/memory-network.js";
import { MemorySnapshots } from "../../src/testing/memory-snapshots.js";
import type { Cancel, Clock } from "../../src/util/clock.js";
import { bootstrapMembership } from "../support/node-harness.js";
import { MemoryLog } from "../support/node-log.js";
import { temporaryFolder } from "../support/temporary-folder.js";

/** A manual clock whose `soon` callbacks run automatically. */
class TimersByHand extends ManualClock {
  override soon(run: () => void): void {
    setImmediate(run);
  }
}

/** Counts the timers of calls, separately from the node's own. */
class CountedTimers implements Clock {
  readonly #running = new Set<Cancel>();

  constructor(private readonly clock: Clock) {}

  get count(): number {
    return this.#running.size;
  }

  nowMs(): number {
    return this.clock.nowMs();
  }

  soon(run: () => void): void {
    this.clock.soon(run);
  }

  after(delayMs: number, run: () => void): Cancel {
    const cancel = this.#counted(
      this.clock.after(delayMs, () => {
        cancel();
        run();
      }),
    );
    return cancel;
  }

  every(periodMs: number, run: () => void): Cancel {
    return this.#counted(this.clock.every(periodMs, run));
  }

  #counted(stop: Cancel): Cancel {
    const cancel = () => {
      this.#running.delete(cancel);
      stop();
    };
    this.#running.add(cancel);
    return cancel;
  }
}

export interface MemoryNode {
  readonly transport: Transport;
  readonly parts: EtcdParts;
  readonly clock: ManualClock;
  /** Returns the resources that calls currently hold. */
  held(): Held;
  /**
   * Returns the resources that calls still hold after all work that needs no time has run. There should be none once the callers
   * have left.
   */
  left(): Promise<Held>;
}

interface Held {
  readonly timers: number;
  readonly watches: number;
}

/** Work that does not wait for timers, disk, sockets or threads finishes within this many event loop turns, or never. */
const PATIENCE_TURNS = 5_000;

/** Resolves with the result, or with undefined if the promise does not settle soon. */
export async function soon<T>(promise: Promise<T>): Promise<T | undefined> {
  let hasEnded = false;
  const end = () => {
    hasEnded = true;
  };
  promise.then(end, end);
  await turnsUntil(() => hasEnded);
  return hasEnded ? promise : undefined;
}

export async function turnsUntil(isDone: () => boolean): Promise<void> {
  for (let turn = 0; turn < PATIENCE_TURNS && !isDone(); turn += 1) {
    await new Promise((resolve) => setImmediate(resolve));
  }
}

const TICK_MS = 1_000;
export const NOTHING: Held = { timers: 0, watches: 0 };

/** Starts a node that is already the leader. It stops when the test ends. */
export async function startMemoryNode(
  onTestFinished: (run: () => void | Promise<void>) => void,
  history: Partial<KvHistoryLimits> = {},
  rulesRevision?: () => bigint | undefined,
): Promise<MemoryNode> {
  const clock = new TimersByHand();
  const snapshots = new MemorySnapshots();
  // The store writes to its file only when it is closed.
  const machine = await KvStateMachine.open({
    dir: temporaryFolder(),
    flushDelayMs: 2 ** 31 - 1,
    history,
  });
  const node = await RaftNode.start({
    id: 1n,
    clusterId: "test",
    log: MemoryLog.bootstrap(clock, bootstrapMembership([1n])),
    snapshots,
    stateMachine: machine,
    transport: new MemoryNetwork(clock).connect(snapshots, () => {}),
    clock,
    // Long ticks make it cheap to advance the clock a long way.
    tickIntervalMs: TICK_MS,
  });
  onTestFinished(() => node.stop({ handOverMs: 0 }));
  while (!node.isLeader) await clock.advance(TICK_MS);
  const dialer = {
    dial: () => {
      throw new Error("there are no other nodes");
    },
    neverSent: () => true,
  };
  const callTimers = new CountedTimers(clock);
  const calls = new LeaderCalls({ node, dialer, clock: callTimers, rulesRevision });
  const writer = new KvWriter({ node, machine, clock, formats: { require: async () => {} } });
  const parts: EtcdParts = {
    node,
    calls,
    machine,
    writer,
    clock: callTimers,
    maxValueBytes: 1024 * 1024,
    maxCommandBytes: 1.5 * 1024 * 1024,
    tokens: () => undefined,
    reauthorize: () => {},
    identify: () => ({ name: "a test", roles: ["admin"] }),
    write: async (command) => {
      const { result, index } = await node.propose(Buffer.from(command));
      return { result: Buffer.from(result), index };
    },
    membershipCalls: membershipCalls({ node, calls, dialer }),
    clientsAddresses: async () => new Map(),
    scheme: "http",
  };
  const mounts = [kvRoutes(parts), etcdRoutes(parts)];
  const transport = createRouterTransport((router) => {
    for (const mount of mounts) mount(router);
  });
  const held = () => ({ timers: callTimers.count, watches: machine.history.listeners });
  const left = async () => {
    await turnsUntil(() => held().timers === 0 && held().watches === 0);
    return held();
  };
  return { transport, parts, clock, held, left };
}

/** Starts a node whose members all support the newest command format. */
export async function startUpgradedNode(
  ...given: Parameters<typeof startMemoryNode>
): ReturnType<typeof startMemoryNode> {
  const started = await startMemoryNode(...given);
  await started.parts.writer.propose(encodeAllowFormat(NEWEST_COMMAND_FORMAT), {});
  return started;
}
