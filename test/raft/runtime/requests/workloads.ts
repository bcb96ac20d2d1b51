// Runs a workload against a group on simulated time, and reports what became of its calls.

import { LeaderRouter } from "../../../../src/raft/routing/leader-router.js";
import { LocalClient, type LocalClientOptions } from "../../../../src/raft/routing/local-client.js";
import type { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import type { StateMachine } from "../../../../src/raft/runtime/ports/state-machine.js";
import { RaftNode } from "../../../../src/raft/runtime/raft-node.js";
import type { ProposeResult } from "../../../../src/raft/runtime/requests/proposals.js";
import { MemoryLog } from "../../../../src/testing/memory-log.js";
import { MemoryNetwork } from "../../../../src/testing/memory-network.js";
import { MemorySnapshots } from "../../../../src/testing/memory-snapshots.js";
import { Random } from "../../../../src/testing/time/random.js";
import { delay } from "../../../../src/util/delay.js";
import { EventLoopClock } from "../../../support/event-loop-clock.js";

export type Pattern =
  | { readonly kind: "burst"; readonly calls: number }
  | { readonly kind: "pool"; readonly workers: number; readonly forMs: number }
  | { readonly kind: "steady"; readonly perSecond: number; readonly forMs: number };

export interface Caller {
  readonly on: "leader" | "follower";
  readonly startMs: number;
  readonly pattern: Pattern;
  /** The time that each of its commands takes on the leader. */
  readonly commandMs: number;
  readonly deadlineMs: number;
  /** Each call has a signal, which fires after this time. */
  readonly cancelsAfterMs?: number | undefined;
  /** Its calls share a signal that does not fire, like one for shutdown. */
  readonly sharesSignal?: boolean;
}

export interface Period {
  readonly startMs: number;
  readonly forMs: number;
}

export interface Workload {
  /** Whether commands block in `apply`, are awaited there, or block in `evaluate` like those of a database. */
  readonly machine: "blocking" | "awaiting" | "evaluating";
  /** The number of nodes. Default 3. */
  readonly size?: 1 | 3;
  /** The time that each call of `apply` waits in addition. */
  readonly callMs?: number;
  readonly roundTripMs?: number;
  /** The disks complete their writes at this interval. */
  readonly flushMs?: number;
  readonly diskStall?: Period | undefined;
  /** The program around the nodes computes for `turnMs` in each turn. */
  readonly busy?: (Period & { readonly turnMs: number }) | undefined;
  readonly callers: readonly Caller[];
  /** Is called with the duration of each of the leader's calls of `apply`. */
  readonly onBatch?: (durationMs: number) => void;
}

export interface Ended {
  readonly outcome: "applied" | RaftNodeError["outcome"];
  readonly sentMs: number;
  readonly tookMs: number;
}

const IDS = [1n, 2n, 3n];
const STEP_MS = 20;
const PAUSE_AFTER_ERROR_MS = 100;

/** Returns the calls of each caller. Times count from the start of the workload. */
export function runWorkload(workload: Workload): Promise<Ended[][]> {
  const clock = new EventLoopClock();
  const run = async (): Promise<Ended[][]> => {
    const { clients, logs } = await startGroup(clock, workload);
    const originMs = clock.nowMs();
    slowDown(clock, logs, workload);
    return Promise.all(
      workload.callers.map(
        async ({ on, startMs, pattern, commandMs, deadlineMs, cancelsAfterMs, sharesSignal }) => {
          const shared = sharesSignal === true ? new AbortController().signal : undefined;
          const calls: Ended[] = [];
          await delay(clock, startMs);
          await follow(clock, pattern, async () => {
            const sentMs = clock.nowMs();
            const signal = cancelsAfterMs === undefined ? shared : timeoutOf(clock, cancelsAfterMs);
            const outcome = await clients[on].write(Buffer.from(`${commandMs}`), { deadlineMs, signal }).then(
              () => "applied" as const,
              (error: RaftNodeError) => error.outcome,
            );
            calls.push({ outcome, sentMs: sentMs - originMs, tookMs: clock.nowMs() - sentMs });
            if (outcome !== "applied") await delay(clock, PAUSE_AFTER_ERROR_MS);
          });
          return calls;
        },
      ),
    );
  };
  return clock.run(run());
}

function timeoutOf(clock: EventLoopClock, delayMs: number): AbortSignal {
  const controller = new AbortController();
  clock.after(delayMs, () => controller.abort("the caller gave up"));
  return controller.signal;
}

async function follow(clock: EventLoopClock, pattern: Pattern, call: () => Promise<void>): Promise<unknown> {
  if (pattern.kind === "burst") return Promise.all(Array.from({ length: pattern.calls }, call));
  const startMs = clock.nowMs();
  const elapsedMs = (): number => Math.min(clock.nowMs() - startMs, pattern.forMs);
  if (pattern.kind === "pool") {
    const work = async (): Promise<void> => {
      while (elapsedMs() < pattern.forMs) await call();
    };
    return Promise.all(Array.from({ length: pattern.workers }, work));
  }
  const calls: Promise<void>[] = [];
  while (elapsedMs() < pattern.forMs) {
    await delay(clock, STEP_MS);
    while (calls.length < (elapsedMs() * pattern.perSecond) / 1_000) calls.push(call());
  }
  return Promise.all(calls);
}

function slowDown(clock: EventLoopClock, logs: readonly MemoryLog[], workload: Workload): void {
  const { flushMs = 1, diskStall, busy } = workload;
  const originMs = clock.nowMs();
  const isIn = (period: Period | undefined): boolean => {
    const ms = clock.nowMs() - originMs;
    return period !== undefined && ms >= period.startMs && ms < period.startMs + period.forMs;
  };
  for (const log of logs) log.held = true;
  clock.every(flushMs, () => {
    if (!isIn(diskStall)) for (const log of logs) log.release();
  });
  if (busy === undefined) return;
  const compute = (): void => {
    clock.spend(busy.turnMs);
    if (isIn(busy)) clock.soon(compute);
  };
  clock.after(busy.startMs, compute);
}

async function startGroup(clock: EventLoopClock, workload: Workload) {
  const { roundTripMs = 2, size = 3 } = workload;
  const random = new Random(1);
  const network = new MemoryNetwork(clock);
  network.latencyMs = () => roundTripMs / 2;
  const members = IDS.slice(0, size).map((id) => ({ id, address: `node-${id}:1` }));
  const logs = members.map(() => new MemoryLog({ clock, members }));
  const nodes: RaftNode[] = [];
  for (const [at, log] of logs.entries()) {
    const snapshots = new MemorySnapshots();
    const node = await RaftNode.start({
      id: BigInt(at + 1),
      clusterId: "workload",
      clock,
      log,
      snapshots,
      logger: SILENT,
      stateMachine: machineOf(clock, workload, () => nodes[at]?.isLeader === true),
      transport: network.connect(snapshots),
      randomInt: (min, max) => random.int(min, max),
    });
    nodes.push(node);
  }
  while (nodes.some(({ leaderId }) => leaderId === undefined)) await delay(clock, 100);
  const leader = nodes.find(({ isLeader }) => isLeader);
  const follower = nodes.find(({ isLeader }) => !isLeader) ?? leader;
  if (leader === undefined || follower === undefined) throw new Error("no leader was elected");
  await leader.propose(Buffer.from("0"));
  const forward: LocalClientOptions["forward"] = async (address, { command, hasSignal }, request) => {
    const deadlineMs = request.requireTime();
    const cancellation = new AbortController();
    const send = async (): Promise<ProposeResult> => {
      await delay(clock, roundTripMs / 2);
      const target = nodes[members.findIndex((member) => member.address === address)] ?? leader;
      const response = target.propose(command, {
        deadlineMs,
        signal: hasSignal ? cancellation.signal : undefined,
      });
      const result = await response.finally(() => delay(clock, roundTripMs / 2));
      if (request.remainingMs < 0) throw request.lost(address, undefined);
      return result;
    };
    return new Promise((resolve, reject) => {
      send().then(resolve, reject);
      request.onCancel(() => {
        clock.after(roundTripMs / 2, () => cancellation.abort("the follower cancelled the call"));
        reject(request.lost(address, undefined));
      });
    });
  };
  const clientOf = (node: RaftNode): LocalClient => {
    const budget = { maxDeadlineMs: Number.POSITIVE_INFINITY };
    const router = new LeaderRouter({ node, clock, budget, random: () => random.float() });
    return new LocalClient({ router, node, logger: SILENT, forward });
  };
  return { logs, clients: { leader: clientOf(leader), follower: clientOf(follower) } };
}

/** A command is the text of its cost. Only the leader pays it, because all nodes share one clock. */
function machineOf(clock: EventLoopClock, workload: Workload, leads: () => boolean): StateMachine {
  const { machine: kind, callMs = 0 } = workload;
  const costOf = (command: Uint8Array): number => Number(Buffer.from(command).toString());
  let appliedIndex = 0n;
  const evaluate = (command: Uint8Array): Uint8Array => {
    clock.spend(costOf(command));
    return Buffer.from("0");
  };
  return {
    get appliedIndex() {
      return appliedIndex;
    },
    durableIndex: 0n,
    usesEvaluateHook: true,
    evaluate: kind === "evaluating" ? evaluate : undefined,
    apply(commands, upTo) {
      const finish = (): Uint8Array[] => {
        appliedIndex = upTo;
        return commands.map(({ data }) => data);
      };
      if (!leads() || commands.length === 0) return finish();
      const workMs = commands.reduce((sum, { data }) => sum + costOf(data), 0);
      workload.onBatch?.(callMs + workMs);
      if (kind !== "awaiting") clock.spend(workMs);
      const waitMs = callMs + (kind === "awaiting" ? workMs : 0);
      return waitMs > 0 ? delay(clock, waitMs).then(finish) : finish();
    },
    snapshot: async () => ({ appliedIndex, write: async () => {}, release() {} }),
    restore: async () => {},
    close: async () => {},
  };
}
