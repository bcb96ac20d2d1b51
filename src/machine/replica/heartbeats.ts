// Detects clients that have stopped sending heartbeats. Heartbeats stay in the leader's memory; only an expiry reaches the log.

import type { Term } from "../../core/types.js";
import { RaftNodeError } from "../../node/errors.js";
import type { Replica } from "./replica.js";
import type { LeaderTask } from "./while-leader.js";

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
   * throws, the error is logged, and the checks pause for the backoff of `whileLeader`.
   */
  expire(session: Session, options: { readonly signal: AbortSignal }): unknown;
}

/** The leader task that `trackHeartbeats` has started. */
export interface HeartbeatTracker extends LeaderTask {
  /** Records a heartbeat. Only the leader's records count, so call it in a method that `forwardToLeader` wraps. */
  record(key: SessionKey): void;
}

const CHECKS_PER_TIMEOUT = 10;

/** Expires the sessions that stop sending heartbeats, while this node is the leader. */
export function trackHeartbeats<Session>(
  replica: Pick<Replica, "whileLeader">,
  options: HeartbeatOptions<Session>,
): HeartbeatTracker {
  const { timeoutMs } = options;
  if (!Number.isFinite(timeoutMs) || timeoutMs <= 0) {
    throw new RaftNodeError("invalidArgument", `timeoutMs must be greater than 0, but is ${timeoutMs}`);
  }
  // Checks are counted instead of milliseconds, so that a leader that was paused does not expire every session at once.
  let silentChecks = new Map<SessionKey, number>();
  let countedTerm: Term | undefined;
  const silenceOf = (session: Session): number => silentChecks.get(options.key(session)) ?? 0;

  const task = replica.whileLeader(async ({ signal, sleep, term }) => {
    // The task also restarts after an error, which must not extend the timeouts.
    if (term !== countedTerm) silentChecks.clear();
    countedTerm = term;
    for (;;) {
      await sleep(timeoutMs / CHECKS_PER_TIMEOUT);
      const sessions = [...(await options.sessions())];
      signal.throwIfAborted();
      silentChecks = new Map(sessions.map((session) => [options.key(session), silenceOf(session) + 1]));
      const silent = sessions.filter((session) => silenceOf(session) > CHECKS_PER_TIMEOUT);
      const expiries = silent.map(async (session) => options.expire(session, { signal }));
      for (const expiry of await Promise.allSettled(expiries)) {
        if (expiry.status === "rejected") throw expiry.reason;
      }
    }
  });
  return { ...task, record: (key) => void silentChecks.delete(key) };
}
