// The holder's side of a lease, for the store and for databases. It renews the lease, and gives up before any node can expire it.

import type { Cancel, Clock } from "../util/clock.js";
import { systemClock } from "../util/system-clock.js";

export interface HolderClock extends Pick<Clock, "nowMs" | "after"> {
  /** @internal The published `Clock` lacks this member, so it cannot be picked. */
  readonly isReal?: boolean | undefined;
  wallClockMs(): number;
}

export const SYSTEM_HOLDER_CLOCK: HolderClock = { ...systemClock, wallClockMs: () => Date.now() };

/** A reading of two clocks, because `performance.now()` may stop while the machine is suspended and `Date.now()` may be adjusted. */
export interface ClockReading {
  readonly steadyMs: number;
  readonly dateMs: number;
}

/** The lifetime of a lease after one grant or renewal. */
export interface Renewal {
  readonly ttlMs: number;
  /** When the successful request was sent. The lease's TTL counts from then. */
  readonly sent: ClockReading;
}

export interface HolderOptions {
  readonly clock: HolderClock;
  readonly random: () => number;
  readonly renew: (deadlineMs: number, lost: AbortSignal) => Promise<Renewal>;
  /** Whether an error of `renew` means that the lease has ended. */
  readonly isGone: (error: Error) => boolean;
  /** Returns the reason of the aborted signal. */
  readonly lossError: (why: string, cause: unknown) => Error;
  /** After this share of the TTL without a response, another renewal is sent beside the first. Default: never. */
  readonly resendShare?: number;
}

/**
 * The holder stops relying on its lease when this share of the TTL is left. This allows for one clock running up to a tenth
 * faster than another.
 */
const MARGIN_SHARE = 0.1;
/** A lease is renewed after a quarter to a third of its TTL, so that leases granted together drift apart. */
export const MIN_RENEWAL_SHARE = 0.25;
const MAX_RENEWAL_SHARE = 1 / 3;
/** The share of the TTL between retries, and between clock checks. Timers stop while the machine is suspended. */
export const STEP_SHARE = 0.05;
/** Timers of more than 24 days fire immediately, so longer waits are split. */
const MAX_TIMER_MS = 24 * 60 * 60 * 1_000;

export function readClocks(clock: HolderClock = SYSTEM_HOLDER_CLOCK): ClockReading {
  return { steadyMs: clock.nowMs(), dateMs: clock.wallClockMs() };
}

/** Returns the elapsed time by whichever clock has advanced more. */
export function elapsedMs(
  { steadyMs, dateMs }: ClockReading,
  clock: HolderClock = SYSTEM_HOLDER_CLOCK,
): number {
  return Math.max(clock.nowMs() - steadyMs, clock.wallClockMs() - dateMs);
}

/** Returns how much longer the lease can be relied on. A negative value means that it no longer can. */
export function reliableMs({ sent, ttlMs }: Renewal, clock: HolderClock = SYSTEM_HOLDER_CLOCK): number {
  return ttlMs * (1 - MARGIN_SHARE) - elapsedMs(sent, clock);
}

export class LeaseHolder {
  readonly #options: HolderOptions;
  readonly #lost = new AbortController();
  #latest: Renewal;
  /** The last error since the latest renewal. */
  #failure: unknown;
  #cancelExpiry: Cancel | undefined;
  #cancelRenewal: Cancel | undefined;

  constructor(first: Renewal, options: HolderOptions) {
    this.#options = options;
    this.#latest = first;
    this.#extend(first);
  }

  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  get remainingMs(): number {
    return this.signal.aborted ? 0 : Math.max(0, reliableMs(this.#latest, this.#options.clock));
  }

  get marginMs(): number {
    return this.#shareMs(MARGIN_SHARE);
  }

  /** Returns `remainingMs`, and gives up at once if that is 0, so that a late response cannot raise it again. */
  remainingMsOrLapse(): number {
    const { remainingMs } = this;
    if (remainingMs === 0 && !this.signal.aborted)
      this.lose("it could not be renewed in time", this.#failure);
    return remainingMs;
  }

  /** Stops renewing, and aborts the signal. */
  lose(why: string, cause?: unknown): void {
    this.#cancelExpiry?.();
    this.#cancelRenewal?.();
    this.#lost.abort(this.#options.lossError(why, cause));
  }

  get #elapsedMs(): number {
    return elapsedMs(this.#latest.sent, this.#options.clock);
  }

  #shareMs(share: number): number {
    return Math.min(this.#latest.ttlMs * share, MAX_TIMER_MS);
  }

  #extend(renewal: Renewal): void {
    this.#latest = renewal;
    this.#failure = undefined;
    this.#expireAfter(this.remainingMs);
    const share = MIN_RENEWAL_SHARE + this.#options.random() * (MAX_RENEWAL_SHARE - MIN_RENEWAL_SHARE);
    this.#renewAfter(renewal.ttlMs * share);
  }

  #expireAfter(delayMs: number): void {
    const { clock } = this.#options;
    this.#cancelExpiry?.();
    // This timer keeps the process alive. During an election, a client that only waits for the signal has no connection to do so.
    this.#cancelExpiry =
      delayMs > MAX_TIMER_MS
        ? clock.after(MAX_TIMER_MS, () => this.#expireAfter(this.remainingMs))
        : clock.after(delayMs, () => this.lose("it could not be renewed in time", this.#failure));
  }

  /** @param dueMs the renewal time, measured from the last successful request */
  #renewAfter(dueMs: number): void {
    this.#cancelRenewal?.();
    const waitMs = Math.min(dueMs - this.#elapsedMs, this.#shareMs(STEP_SHARE));
    if (waitMs <= 0) void this.#renew();
    else this.#cancelRenewal = this.#options.clock.after(waitMs, () => this.#renewAfter(dueMs));
  }

  async #renew(): Promise<void> {
    const { renew, isGone, resendShare } = this.#options;
    const previous = this.#latest;
    const stepMs = this.#shareMs(STEP_SHARE);
    if (resendShare !== undefined) this.#renewAfter(this.#elapsedMs + this.#shareMs(resendShare));
    try {
      // If no time is left, the machine was suspended or its clock was adjusted. One attempt shows whether the lease survived.
      const renewal = await renew(Math.min(this.remainingMs, MAX_TIMER_MS) || stepMs, this.signal);
      const isOvertaken = this.#latest !== previous && renewal.sent.steadyMs < this.#latest.sent.steadyMs;
      if (!this.signal.aborted && !isOvertaken) this.#extend(renewal);
    } catch (error) {
      if (this.signal.aborted || this.#latest !== previous) return;
      this.#failure = error;
      if (error instanceof Error && isGone(error)) this.lose(error.message, error);
      else if (this.remainingMs === 0) this.lose("it could not be renewed in time", error);
      else this.#renewAfter(this.#elapsedMs + stepMs);
    }
  }
}
