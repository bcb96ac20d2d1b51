// Notices that the callers of a queue cancel their calls before the deadlines, as AbortSignal.timeout does. No call then misses its
// deadline, but in a backlog each one leaves the queue just before it is cancelled, and the work on it is wasted.

export interface TimedCall {
  readonly deadlineMs: number;
  readonly remainingMs: number;
  /** Whether the call's signal may be a timeout that is shorter than its deadline. See `mayBeTimeout`. */
  readonly mayHideTimeout: boolean;
  readonly isCancelled: boolean;
}

const firstUseOf = new WeakMap<AbortSignal, number>();

/** Whether a call's signal may be a timeout. One that has outlasted a whole deadline, such as a signal for shutdown, is not. */
export function mayBeTimeout(signal: AbortSignal, startedMs: number, deadlineMs: number): boolean {
  const firstMs = firstUseOf.get(signal);
  if (firstMs === undefined) firstUseOf.set(signal, startedMs);
  return firstMs === undefined || startedMs - firstMs < deadlineMs;
}

/** A noticed timeout is forgotten after this many times its length: refused calls cannot show whether callers still use it. */
const MEMORY_FACTOR = 5;
/** The timer of a signal can fire this much too late, because commands block the thread. */
const TIMER_DELAY_MS = 100;

/** Estimates the callers' timeout during one backlog. A call is wasted if it is cancelled soon after it has left the queue. */
export class CallerTimeout {
  /** The wasted calls have outnumbered the others by this many, without a break since `#sinceMs`. */
  #excess = 0;
  #sinceMs = 0;
  /** How long before their deadlines the callers cancel, and when and for how long that was noted. */
  #early: { readonly ms: number; readonly atMs: number; readonly forMs: number } | undefined;

  get wasNoticed(): boolean {
    return this.#early !== undefined;
  }

  /** The time at the end of a call's deadline that its caller is not expected to wait for. */
  earlyMs(call: TimedCall, nowMs: number): number {
    const early = this.#early;
    if (early === undefined || nowMs >= early.atMs + early.forMs || !call.mayHideTimeout) return 0;
    // A call that is still pending well after the estimated timeout has a caller that waits longer.
    return call.remainingMs > early.ms - TIMER_DELAY_MS ? early.ms : 0;
  }

  /** Records the end of a call that left the queue at `sentMs`. */
  ended(
    { mayHideTimeout, isCancelled, deadlineMs, remainingMs }: TimedCall,
    sentMs: number,
    nowMs: number,
  ): void {
    const startedMs = nowMs + remainingMs - deadlineMs;
    // A shorter queue would only have saved a call that spent most of its time there.
    const isWasted = mayHideTimeout && isCancelled && sentMs - startedMs > nowMs - sentMs;
    if (this.#excess === 0) this.#sinceMs = nowMs;
    this.#excess = Math.max(0, this.#excess + (isWasted ? 1 : -1));
    const isRelapse = this.#early !== undefined && nowMs < this.#early.atMs + 2 * this.#early.forMs;
    // A burst of cancellations is no timeout, so calls must have been wasted ever since this one started. If a timeout was noticed
    // recently, it is enough that they have been wasted since this one left the queue.
    if (!isWasted || this.#sinceMs >= (isRelapse ? sentMs : startedMs)) return;
    const forMs = Math.min(deadlineMs, MEMORY_FACTOR * (nowMs - startedMs));
    this.#early = { ms: remainingMs, atMs: nowMs, forMs };
  }
}
