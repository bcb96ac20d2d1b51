// Detects clients that have stopped sending heartbeats. Heartbeats stay in the leader's memory; only an expiry reaches the log.

import type { Term } from "../../raft/core/types.js";
import { invalid } from "../../raft/runtime/errors.js";
import { shown } from "../../util/shown.js";
import type { Replica } from "./replica.js";
import { commandsInFlight, type LeaderContext, type LeaderTask } from "./while-leader.js";

/** Identifies a session that sends heartbeats. */
export type SessionKey = string | number | bigint;

/** The options of `trackHeartbeats`. */
export interface HeartbeatOptions<Session> {
  /** A session expires when the leader has recorded no heartbeat for this long. Every new leader starts the timeouts again. */
  readonly timeoutMs: number;
  /** Returns the live sessions, usually from a query. It is called ten times per timeout. */
  sessions(): Iterable<Session> | Promise<Iterable<Session>>;
  /** Returns the key that is passed to `record`. A client that registers again should get a new one. */
  key(session: Session): SessionKey;
  /**
   * Removes a silent session, usually with a command. A former leader may call it too, so a repetition must be harmless. If it
   * throws, the error is logged, and the checks pause for the backoff of `whileLeader`. Calls start 64 at a time, and no
   * further ones while that many wait for commands of this replica.
   */
  expire(session: Session, options: { readonly signal: AbortSignal }): unknown;
  /** The maximum number of `expire` calls in flight. Default: no limit, so slow calls do not delay the others. */
  readonly maxConcurrentExpiries?: number | undefined;
}

/** The leader task that `trackHeartbeats` has started. */
export interface HeartbeatTracker extends LeaderTask {
  /** Records a heartbeat. Only the leader's records count, so call it in a method that `forwardToLeader` wraps. */
  record(key: SessionKey): void;
}

const CHECKS_PER_TIMEOUT = 10;
const SESSIONS_PER_TURN = 8_192;
/** This many expiries may wait for commands, so that the replica's other callers still get through. */
const WINDOW = 64;
/** An expiry that waits for something else leaves the window after this time. */
const SLOW_EXPIRY_MS = 50;

/**
 * Expires the sessions that stop sending heartbeats, while this node is the leader. It is no lease: a session can expire just after
 * an acknowledged heartbeat. In a database, use the option `leases` instead.
 */
export function trackHeartbeats<Session>(
  replica: Pick<Replica, "whileLeader">,
  options: HeartbeatOptions<Session>,
): HeartbeatTracker {
  const { timeoutMs, maxConcurrentExpiries: limit = Number.POSITIVE_INFINITY } = options;
  if (!Number.isFinite(timeoutMs) || timeoutMs <= 0) {
    throw invalid(`timeoutMs must be greater than 0, but is ${shown(timeoutMs)}`);
  }
  if (!(Number.isInteger(limit) && limit > 0) && limit !== Number.POSITIVE_INFINITY)
    throw invalid(`maxConcurrentExpiries must be a positive integer, but is ${shown(limit)}`);
  // Checks are counted instead of milliseconds, so that a leader that was paused does not expire every session at once.
  let silentChecks = new Map<SessionKey, number>();
  /** The counts of the check in progress, which leave out the sessions that are gone. */
  let nextChecks = silentChecks;
  let countedTerm: Term | undefined;
  const silenceOf = (key: SessionKey): number => silentChecks.get(key) ?? 0;

  const findSilent = async ({ signal, sleep }: LeaderContext): Promise<Session[]> => {
    const sessions = [...(await options.sessions())];
    signal.throwIfAborted();
    const silent: Session[] = [];
    nextChecks = new Map();
    for (const [at, session] of sessions.entries()) {
      if ((at + 1) % SESSIONS_PER_TURN === 0) await sleep(0);
      const key = options.key(session);
      const silence = silenceOf(key) + 1;
      nextChecks.set(key, silence);
      if (silence > CHECKS_PER_TIMEOUT) silent.push(session);
    }
    silentChecks = nextChecks;
    return silent;
  };

  const expireAll = async (silent: readonly Session[], context: LeaderContext): Promise<void> => {
    const errors: unknown[] = [];
    await forEachPaced(silent, limit, context, async (session) => {
      try {
        // A heartbeat may have arrived meanwhile.
        if (silenceOf(options.key(session)) > 0) await options.expire(session, { signal: context.signal });
      } catch (error) {
        // A session that cannot be expired must not keep the others alive.
        if (errors.length === 0) errors.push(error);
      }
    });
    if (errors.length > 0) throw errors[0];
  };

  const task = replica.whileLeader(async (context) => {
    // The task also restarts after an error, which must not extend the timeouts.
    if (context.term !== countedTerm) silentChecks.clear();
    countedTerm = context.term;
    for (;;) {
      await context.sleep(timeoutMs / CHECKS_PER_TIMEOUT);
      const silent = await findSilent(context);
      if (silent.length > 0) await expireAll(silent, context);
    }
  });
  const record = (key: SessionKey): void => {
    silentChecks.delete(key);
    nextChecks.delete(key);
  };
  return { ...task, record };
}

/** Calls `run`, which must not reject, for each item, as fast as the replica completes the commands that it sends, and at most `limit` at a time. */
async function forEachPaced<T>(
  items: readonly T[],
  limit: number,
  context: LeaderContext,
  run: (item: T) => Promise<void>,
): Promise<void> {
  // The lowest count so far stands for the commands of other callers.
  let others = commandsInFlight(context);
  const hasRoom = (): boolean => {
    const inFlight = commandsInFlight(context);
    others = Math.min(others, inFlight);
    return inFlight - others < WINDOW;
  };
  const running = new Set<Promise<unknown>>();
  const window = Math.min(WINDOW, limit);
  /** The calls that have left the window, and still run. */
  let outside = 0;
  const waiting = items.entries();
  const fillSlot = async (): Promise<void> => {
    for (const [at, item] of waiting) {
      // `run` itself may never wait.
      if (at >= window) await context.sleep(0);
      const call: Promise<unknown> = run(item).then(() => running.delete(call));
      running.add(call);
      do await Promise.race([call, context.sleep(SLOW_EXPIRY_MS)]);
      while (running.has(call) && !(hasRoom() && window + outside < limit));
      if (!running.has(call)) continue;
      outside += 1;
      void call.then(() => (outside -= 1));
    }
  };
  // A slot fails only if the task is aborted, and then `sleep` ends the others too.
  await Promise.allSettled(Array.from({ length: window }, fillSlot));
  await Promise.all(running);
  context.signal.throwIfAborted();
}
