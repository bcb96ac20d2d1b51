// Detects clients that have stopped sending heartbeats. Heartbeats stay in the leader's memory; only an expiry reaches the log.

import { invalid, RaftNodeError } from "../../raft/runtime/errors.js";
import {
  commandsInFlight,
  type LeaderContext,
  type LeaderTask,
  RESTART_BACKOFF,
} from "../../raft/tasks/while-leader.js";
import { fullBackoffMs } from "../../util/backoff.js";
import { onAbortOf } from "../../util/shared-signal.js";
import { shown } from "../../util/shown.js";
import { Wakeup } from "../../util/wakeup.js";
import type { Replica } from "./replica.js";

/** This many expiries may wait for commands, so that the replica's other callers still get through. */
const WINDOW = 64;
/** An expiry that waits for something else leaves the window after this time. */
const SLOW_EXPIRY_MS = 50;

/** Identifies a session that sends heartbeats. Keys are compared as text, so `1`, `1n` and `"1"` are the same. */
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
   * throws, the error is logged, and it is called again for that session after 0.1 to 10 seconds. A session gets one call at a time.
   * Calls start 64 at a time, and no further ones while that many wait for commands of this replica.
   */
  expire(session: Session, options: { readonly signal: AbortSignal }): unknown;
  /** The maximum number of `expire` calls in flight. Default: no limit, so slow calls do not delay the others. */
  readonly maxConcurrentExpiries?: number | undefined;
}

/** The leader task that `trackHeartbeats` has started. */
export interface HeartbeatTracker extends LeaderTask {
  /**
   * Records a heartbeat. Call it in a method that `forwardToLeader` wraps.
   * @throws RaftNodeError `notLeader` on any other node, where the heartbeat would not count
   */
  record(key: SessionKey): void;
}

const CHECKS_PER_TIMEOUT = 10;
const SESSIONS_PER_TURN = 8_192;
const NOT_ON_LEADER =
  "this node is not the leader, so the heartbeat does not count: call record in a method that forwardToLeader wraps";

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
  const intervalMs = timeoutMs / CHECKS_PER_TIMEOUT;
  // Checks are counted instead of milliseconds, so that a leader that was paused does not expire every session at once.
  let silentChecks = new Map<string, number>();
  /** The counts of the check in progress, which leave out the sessions that are gone. */
  let nextChecks = silentChecks;
  const isSilent = (key: string): boolean => (silentChecks.get(key) ?? 0) > CHECKS_PER_TIMEOUT;
  const failures = failureReporter(replica);

  const findSilent = async ({ signal, sleep }: LeaderContext): Promise<Map<string, Session>> => {
    const sessions = [...(await options.sessions())];
    signal.throwIfAborted();
    const silent = new Map<string, Session>();
    nextChecks = new Map();
    for (const [at, session] of sessions.entries()) {
      if ((at + 1) % SESSIONS_PER_TURN === 0) await sleep(0);
      const key = textOf(options.key(session));
      const silence = (silentChecks.get(key) ?? 0) + 1;
      nextChecks.set(key, silence);
      if (silence > CHECKS_PER_TIMEOUT) silent.set(key, session);
    }
    silentChecks = nextChecks;
    return silent;
  };

  let expiries: ExpiryQueue<Session> | undefined;
  const task = replica.whileLeader(async (context) => {
    const { signal, sleep } = context;
    // The task also restarts after an error, which must neither extend the timeouts nor forget the calls in flight.
    if (expiries?.context.signal !== signal) {
      silentChecks.clear();
      const expire = (session: Session): unknown => options.expire(session, { signal });
      const onFailure = (error: unknown): void => failures.report(error, signal);
      expiries = new ExpiryQueue(context, { limit, intervalMs, isSilent, expire, onFailure });
    }
    const queue = expiries;
    try {
      while (!signal.aborted) {
        await sleep(intervalMs);
        queue.beginCheck();
        queue.endCheck(await findSilent(context));
      }
    } finally {
      if (signal.aborted) await queue.settled();
    }
  });
  const record = (key: SessionKey): void => {
    const text = textOf(key);
    if (task.isOnLeader?.() === false) throw new RaftNodeError("notLeader", NOT_ON_LEADER);
    silentChecks.delete(text);
    nextChecks.delete(text);
  };
  const close = async (): Promise<void> => {
    await Promise.all([task.close(), failures.task.close()]);
  };
  return { close, stop: close, [Symbol.asyncDispose]: close, record };
}

function textOf(key: SessionKey): string {
  if (typeof key === "string" || typeof key === "number" || typeof key === "bigint") return String(key);
  throw invalid(`the key of a session must be a string, a number or a bigint, but is ${shown(key)}`);
}

interface FailureReporter {
  readonly task: LeaderTask;
  /** @param signal that of the run whose expiry has failed */
  report(error: unknown, signal: AbortSignal): void;
}

/** A second task throws the errors of `expire`. They reach the log, `doctor` and the simulator as those of any task, but pause no check. */
function failureReporter(replica: Pick<Replica, "whileLeader">): FailureReporter {
  let first: { readonly error: unknown; readonly signal: AbortSignal } | undefined;
  const changed = new Wakeup();
  const task = replica.whileLeader(async ({ signal }) => {
    const unlink = onAbortOf(signal, () => changed.wake());
    while (!signal.aborted && first?.signal.aborted !== false) await changed.wait();
    unlink();
    const failure = first;
    first = undefined;
    if (failure?.signal.aborted === false) throw failure.error;
  });
  return {
    task,
    report(error, signal) {
      if (first?.signal.aborted !== false) first = { error, signal };
      changed.wake();
    },
  };
}

interface ExpiryOptions<Session> {
  /** The maximum number of calls in flight. */
  readonly limit: number;
  /** The time between two checks. */
  readonly intervalMs: number;
  readonly isSilent: (key: string) => boolean;
  readonly expire: (session: Session) => unknown;
  readonly onFailure: (error: unknown) => void;
}

interface Attempts {
  readonly failures: number;
  /** The first check that may queue the session again. */
  readonly dueAtCheck: number;
}

/** Runs the expiries of `trackHeartbeats` in one term, beside its checks, so that a slow or failing one delays no other. */
class ExpiryQueue<Session> {
  readonly #waiting = new Map<string, Session>();
  /** The slots share it, because a new iterator would have to skip all deleted entries. */
  #cursor: Iterator<[string, Session], undefined> | undefined;
  readonly #running = new Map<string, Promise<void>>();
  readonly #attempts = new Map<string, Attempts>();
  readonly #window: number;
  #checks = 0;
  #slots = 0;
  /** The calls that have left the window, and still run. */
  #outside = 0;
  /** The lowest number of commands in flight since the queue was empty, which stands for those of other callers. */
  #otherCommands = 0;

  constructor(
    readonly context: LeaderContext,
    private readonly options: ExpiryOptions<Session>,
  ) {
    this.#window = Math.min(WINDOW, options.limit);
  }

  /** Must be called before the sessions are listed. That list may still have one whose expiry ends meanwhile. */
  beginCheck(): void {
    this.#checks += 1;
  }

  /** Queues the silent sessions, except those whose expiry runs or has just failed. */
  endCheck(silent: ReadonlyMap<string, Session>): void {
    for (const key of this.#attempts.keys()) if (!silent.has(key)) this.#attempts.delete(key);
    for (const [key, session] of silent) {
      const isDue = this.#checks >= (this.#attempts.get(key)?.dueAtCheck ?? 0);
      if (isDue && !this.#running.has(key)) this.#waiting.set(key, session);
    }
    if (this.#slots === 0) this.#otherCommands = commandsInFlight(this.context);
    const missing = Math.min(this.#window - this.#slots, this.#waiting.size);
    // A slot fails only if the task is aborted.
    for (let slot = 0; slot < missing; slot += 1) this.#fillSlot().catch(() => {});
  }

  /** Resolves when the calls in flight have ended. */
  async settled(): Promise<void> {
    await Promise.all(this.#running.values());
  }

  async #fillSlot(): Promise<void> {
    const { signal, sleep } = this.context;
    this.#slots += 1;
    for (let next = this.#take(); next !== undefined && !signal.aborted; next = this.#take()) {
      const [key, session] = next;
      const call: Promise<void> = this.#expire(key, session).then(() => void this.#running.delete(key));
      const isRunning = (): boolean => this.#running.get(key) === call;
      this.#running.set(key, call);
      do await Promise.race([call, sleep(SLOW_EXPIRY_MS)]);
      while (isRunning() && !this.#hasRoom());
      if (isRunning()) {
        this.#outside += 1;
        void call.then(() => (this.#outside -= 1));
      }
      // `expire` itself may never wait.
      if (this.#waiting.size > 0) await sleep(0);
    }
    this.#slots -= 1;
  }

  #take(): [string, Session] | undefined {
    this.#cursor ??= this.#waiting.entries();
    const { value } = this.#cursor.next();
    if (value === undefined) this.#cursor = undefined;
    else this.#waiting.delete(value[0]);
    return value;
  }

  #hasRoom(): boolean {
    const inFlight = commandsInFlight(this.context);
    this.#otherCommands = Math.min(this.#otherCommands, inFlight);
    return inFlight - this.#otherCommands < WINDOW && this.#window + this.#outside < this.options.limit;
  }

  /** Never rejects. */
  async #expire(key: string, session: Session): Promise<void> {
    const { isSilent, expire, onFailure, intervalMs } = this.options;
    // A heartbeat may have arrived meanwhile.
    if (!isSilent(key)) return;
    try {
      await expire(session);
      this.#attempts.set(key, { failures: 0, dueAtCheck: this.#checks + 1 });
    } catch (error) {
      const failures = this.#attempts.get(key)?.failures ?? 0;
      const pausedChecks = Math.ceil(fullBackoffMs(RESTART_BACKOFF, failures) / intervalMs);
      this.#attempts.set(key, { failures: failures + 1, dueAtCheck: this.#checks + pausedChecks });
      onFailure(error);
    }
  }
}
