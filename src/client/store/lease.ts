// The holder's side of a lease.

import { PlacementError } from "../error.js";

/** The lifetime of a lease after one grant or renewal. */
export interface LeaseTerm {
  readonly id: bigint;
  readonly ttlMs: number;
  /** When the successful request was sent. The lease's TTL counts from then. */
  readonly sent: ClockReading;
}

/** A reading of two clocks, because `performance.now()` may stop while the machine is suspended and `Date.now()` may be adjusted. */
export interface ClockReading {
  readonly steadyMs: number;
  readonly dateMs: number;
}

export function readClocks(): ClockReading {
  return { steadyMs: performance.now(), dateMs: Date.now() };
}

/** Returns the elapsed time by whichever clock has advanced more. */
export function elapsedMs({ steadyMs, dateMs }: ClockReading): number {
  return Math.max(performance.now() - steadyMs, Date.now() - dateMs);
}

export interface LeaseContext {
  readonly keep: (id: bigint, call: { readonly deadlineMs: number }) => Promise<LeaseTerm>;
  readonly revoke: (id: bigint) => Promise<unknown>;
  readonly random: () => number;
}

/**
 * The holder stops relying on its lease when this share of the TTL is left. This allows for one clock running up to a tenth
 * faster than another.
 */
const MARGIN_SHARE = 0.1;

/** Returns how much longer the lease can be relied on. A negative value means that it no longer can. */
export function reliableMs({ sent, ttlMs }: LeaseTerm): number {
  return ttlMs * (1 - MARGIN_SHARE) - elapsedMs(sent);
}

/** A lease is renewed after a quarter to a third of its TTL, so that leases granted together drift apart. */
export const MIN_RENEWAL_SHARE = 0.25;
const MAX_RENEWAL_SHARE = 1 / 3;
/** The share of the TTL between retries, and between clock checks. Timers stop while the machine is suspended. */
const STEP_SHARE = 0.05;
/** Timers of more than 24 days fire immediately, so longer waits are split. */
const MAX_TIMER_MS = 24 * 60 * 60 * 1_000;

/** A lease held by this client. It renews itself, and reports that it is lost before any node can have expired it. */
export class Lease implements AsyncDisposable {
  /** The lease's id, which `set` takes as `leaseId`. */
  readonly id: bigint;
  /** The time to live after each renewal. */
  readonly ttlMs: number;
  readonly #context: LeaseContext;
  readonly #lost = new AbortController();
  #term: LeaseTerm;
  #expiry: NodeJS.Timeout | undefined;
  #renewal: NodeJS.Timeout | undefined;

  constructor(term: LeaseTerm, context: LeaseContext) {
    this.id = term.id;
    this.ttlMs = term.ttlMs;
    this.#context = context;
    this.#term = term;
    this.#extend(term);
  }

  /**
   * Aborts when the lease is lost, revoked, or not renewed in time. Until then its keys exist, unless this process was paused,
   * the machine was suspended, or another client has just revoked the lease. Use fencing for work that must be exclusive (see
   * `Lock.held`).
   */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  /**
   * How much longer the lease can be relied on without renewal. It is accurate even right after this process was paused or the
   * machine was suspended.
   */
  get remainingMs(): number {
    return this.signal.aborted ? 0 : Math.max(0, reliableMs(this.#term));
  }

  /** The minimum time that the keys still exist after `signal` aborts because no node responded. */
  get marginMs(): number {
    return Math.min(this.ttlMs * MARGIN_SHARE, MAX_TIMER_MS);
  }

  /**
   * Ends the lease and deletes its keys.
   * @throws PlacementError, in which case the lease is left to expire
   */
  async revoke(): Promise<void> {
    this.#lose("it was revoked by its holder");
    await this.#context.revoke(this.id);
  }

  /** Stops renewing the lease. Its keys remain until it expires. */
  abandon(): void {
    this.#lose("its holder stopped renewing it");
  }

  /** The same as `revoke`. */
  close(): Promise<void> {
    return this.revoke();
  }

  /** Revokes the lease. If that fails, the lease is left to expire. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.revoke().catch(() => undefined);
  }

  get #stepMs(): number {
    return Math.min(this.ttlMs * STEP_SHARE, MAX_TIMER_MS);
  }

  #extend(term: LeaseTerm): void {
    this.#term = term;
    this.#expireAfter(this.remainingMs);
    const share = MIN_RENEWAL_SHARE + this.#context.random() * (MAX_RENEWAL_SHARE - MIN_RENEWAL_SHARE);
    this.#renewAfter(term.ttlMs * share);
  }

  #expireAfter(delayMs: number): void {
    clearTimeout(this.#expiry);
    // This timer keeps the process alive. During an election, a client that only waits for the signal has no connection to do so.
    this.#expiry =
      delayMs > MAX_TIMER_MS
        ? setTimeout(() => this.#expireAfter(this.remainingMs), MAX_TIMER_MS)
        : setTimeout(() => this.#lose("it could not be renewed in time"), delayMs);
  }

  /** @param dueMs the renewal time, measured from the last successful request */
  #renewAfter(dueMs: number): void {
    clearTimeout(this.#renewal);
    const waitMs = dueMs - elapsedMs(this.#term.sent);
    if (waitMs <= 0) void this.#renew();
    else this.#renewal = setTimeout(() => this.#renewAfter(dueMs), Math.min(waitMs, this.#stepMs));
  }

  async #renew(): Promise<void> {
    const stepMs = this.#stepMs;
    try {
      // If no time is left, the machine was suspended or its clock was adjusted. One attempt shows whether the lease survived.
      const term = await this.#context.keep(this.id, {
        deadlineMs: Math.min(this.remainingMs, MAX_TIMER_MS) || stepMs,
      });
      if (!this.signal.aborted) this.#extend(term);
    } catch (error) {
      if (this.signal.aborted) return;
      const isGone = error instanceof PlacementError && error.reason === "leaseNotFound";
      if (isGone) this.#lose(error.message, error);
      else if (this.remainingMs === 0) this.#lose("it could not be renewed in time", error);
      else this.#renewAfter(elapsedMs(this.#term.sent) + stepMs);
    }
  }

  #lose(why: string, cause?: unknown): void {
    clearTimeout(this.#expiry);
    clearTimeout(this.#renewal);
    this.#lost.abort(
      new PlacementError(`lease ${this.id} is lost: ${why}`, "leaseLost", "notApplied", undefined, cause),
    );
  }
}
