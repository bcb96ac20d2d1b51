// Runs a task only while this node is the leader.

import { currentContext } from "../../util/async-context.js";
import { type Backoff, fullBackoffMs } from "../../util/backoff.js";
import { type Clock, wallClockMsOf } from "../../util/clock.js";
import { delay, endsWithin } from "../../util/delay.js";
import type { Logger } from "../../util/logger.js";
import { nextTurn } from "../../util/next-turn.js";
import { SerialQueue } from "../../util/serial-queue.js";
import { onAbortOf } from "../../util/shared-signal.js";
import type { Term } from "../core/types.js";
import type { Retrier } from "../routing/retrier.js";
import { invalid, RaftNodeError } from "../runtime/errors.js";
import type { RaftNode } from "../runtime/raft-node.js";
import { msUntilTerm } from "../runtime/snapshots/jump-clock.js";
import type { TaskHealth } from "./task-health.js";

/** The argument of a `whileLeader` task. */
export interface LeaderContext {
  /** Aborted when this node stops being the leader, or the task is stopped. Pass it to everything that the task awaits. */
  readonly signal: AbortSignal;
  /** The Raft term, which is higher for every later leader, also after a restore or a recovery. External systems can use it as a fencing token. */
  readonly term: Term;
  /** Waits on the node's clock, which tests control. Rejects when `signal` is aborted, which ends the task without an error. */
  readonly sleep: (ms: number) => Promise<void>;
}

/** A task that `whileLeader` has registered. */
export interface LeaderTask extends AsyncDisposable {
  /** Aborts the task and does not start it again. Resolves when the task has returned. */
  close(): Promise<void>;
  /** The same as `close`. */
  stop(): Promise<void>;
  /** @internal Whether this node leads, even if the task has not started yet. */
  readonly isOnLeader?: () => boolean;
}

/** The function that `whileLeader` runs. */
export type LeaderWork = (context: LeaderContext) => unknown;

interface Link {
  readonly port: {
    readonly node: Pick<RaftNode, "isLeader" | "term" | "failure" | "stopped" | "readIndex" | "on">;
    readonly clock: Clock;
    readonly logger: Logger;
  };
  readonly route: { readonly retrier: Pick<Retrier, "isDraining"> };
}

export const RESTART_BACKOFF: Backoff = { firstMs: 100, longestMs: 10_000 };
/** The next run waits this long for one that was aborted. */
const MAX_CLEANUP_MS = 5_000;
/** The pace of a loop that ignores the rejections of `sleep`. */
const IGNORED_ABORT_PAUSE_MS = 100;
const IGNORED_ABORT =
  `a whileLeader task ignores its signal, which was aborted ${MAX_CLEANUP_MS / 1_000} s ago, so its next run no longer waits for it: ` +
  "loop with while (!signal.aborted), and pass the signal to everything that the task awaits";

interface Sender {
  readonly inFlight: number;
}

/** The sender of each task's replica, by the task's signal. */
const senders = new WeakMap<AbortSignal, Sender>();

/** Returns the number of unfinished commands of the replica that runs a task. */
export function commandsInFlight({ signal }: LeaderContext): number {
  return senders.get(signal)?.inFlight ?? 0;
}

export function whileLeader(link: Link, health: TaskHealth, sender: Sender, work: LeaderWork): LeaderTask {
  if (typeof work !== "function") {
    throw invalid("whileLeader needs a function, as in whileLeader(async ({ signal }) => { … })");
  }
  const { node } = link.port;
  let current: { readonly term: Term; readonly controller: AbortController } | undefined;
  const runs = new SerialQueue();
  /** Includes the runs that the queue no longer waits for. */
  const running = new Set<Promise<void>>();
  const asyncContext = currentContext();

  const abort = (reason: string): void => {
    current?.controller.abort(new RaftNodeError("aborted", reason));
    current = undefined;
  };
  const followLeadership = (): void => {
    if (node.isLeader && current?.term === node.term) return;
    abort("this node is no longer the leader");
    if (!node.isLeader) return;
    const { term } = node;
    const controller = new AbortController();
    current = { term, controller };
    const { signal } = controller;
    senders.set(signal, sender);
    void runs.add(() => {
      const run = runInTerm(link, health, work, term, signal).finally(() => {
        health.ended(signal);
        running.delete(run);
      });
      running.add(run);
      return untilEndedOrOverdue(link, health, run, signal);
    });
  };
  const unsubscribe = node.on("role", () => asyncContext.runInAsyncScope(followLeadership));
  followLeadership();

  const close = async (): Promise<void> => {
    unsubscribe();
    abort("the leader task was stopped");
    await runs.settled();
    await Promise.all(running);
    health.closers.delete(close);
  };
  health.closers.add(close);
  return { close, stop: close, [Symbol.asyncDispose]: close, isOnLeader: () => node.isLeader };
}

/** Two runs do not overlap on one node, unless the first ignores its signal. Nobody would do the work if the second waited for ever. */
async function untilEndedOrOverdue(
  { port: { clock, logger } }: Link,
  health: TaskHealth,
  run: Promise<void>,
  signal: AbortSignal,
): Promise<void> {
  const aborted = new Promise<void>((resolve) => onAbortOf(signal, resolve));
  if (!signal.aborted) await Promise.race([run, aborted]);
  if (await endsWithin(clock, MAX_CLEANUP_MS, run)) return;
  health.overdue(signal);
  logger.error({ needsAction: true }, IGNORED_ABORT);
}

/** Returns the `sleep` of one run. */
function sleeperOf(clock: Clock, health: TaskHealth, signal: AbortSignal): LeaderContext["sleep"] {
  let hasRejected = false;
  return async (ms) => {
    if (!signal.aborted) await delay(clock, ms, signal);
    else if (!hasRejected) await nextTurn(clock);
    else if (!health.isClosed) await delay(clock, IGNORED_ABORT_PAUSE_MS);
    // A loop that catches every rejection would keep the process alive after its node has closed.
    else await new Promise<never>(() => {});
    hasRejected = signal.aborted;
    signal.throwIfAborted();
  };
}

async function runInTerm(
  { port: { node, clock, logger }, route }: Link,
  health: TaskHealth,
  work: LeaderWork,
  term: Term,
  signal: AbortSignal,
): Promise<void> {
  const sleep = sleeperOf(clock, health, signal);
  for (let failures = 0; !signal.aborted; failures += 1) {
    const startedMs = clock.nowMs();
    try {
      // A read index is confirmed only after an entry of this term is committed, so all earlier entries are applied by then.
      await node.readIndex({ signal });
      // The next restore continues by the clock, so a term that is ahead of it could be issued again.
      const earlyMs = msUntilTerm(term, wallClockMsOf(clock));
      if (earlyMs > 0) await delay(clock, earlyMs, signal);
      if (!signal.aborted) await work({ signal, term, sleep });
      return;
    } catch (error) {
      // A node that has no successor still leads while it shuts down, but refuses calls.
      if (signal.aborted || node.failure !== undefined || route.retrier.isDraining) return;
      const ranMs = clock.nowMs() - startedMs;
      if (ranMs > RESTART_BACKOFF.longestMs) failures = 0;
      const delayMs = fullBackoffMs(RESTART_BACKOFF, failures);
      health.failed(signal, clock, ranMs, delayMs);
      logger.error({ error, delayMs }, "a whileLeader task failed and will be restarted");
      await delay(clock, delayMs, signal);
    }
  }
}
