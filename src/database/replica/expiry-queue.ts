// Runs the expiries of `trackHeartbeats` in one term, beside its checks, so that a slow or failing one delays no other.

import { commandsInFlight, type LeaderContext, RESTART_BACKOFF } from "../../raft/tasks/while-leader.js";
import { fullBackoffMs } from "../../util/backoff.js";

/** This many expiries may wait for commands, so that the replica's other callers still get through. */
const WINDOW = 64;
/** An expiry that waits for something else leaves the window after this time. */
const SLOW_EXPIRY_MS = 50;

export interface ExpiryOptions<Session> {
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

export class ExpiryQueue<Session> {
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
