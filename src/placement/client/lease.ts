// A lease on the side of its holder: renews itself, and reports that it is lost before any node can have let it expire.

import { PlacementError } from "./error.js";

/** A lease that was granted or kept. */
export interface LeaseTerm {
  readonly id: bigint;
  readonly ttlMs: number;
  /** When the request that was answered had been sent: the time of the lease runs from there. */
  readonly sent: ClockReading;
}

/** By two clocks: `performance.now()` may stand still while the machine is suspended, and `Date.now()` may be set. */
export interface ClockReading {
  readonly steadyMs: number;
  readonly dateMs: number;
}

export function readClocks(): ClockReading {
  return { steadyMs: performance.now(), dateMs: Date.now() };
}

/** By the clock that says more. */
export function elapsedMs({ steadyMs, dateMs }: ClockReading): number {
  return Math.max(performance.now() - steadyMs, Date.now() - dateMs);
}

export interface LeaseContext {
  readonly keep: (id: bigint, call: { readonly deadlineMs: number }) => Promise<LeaseTerm>;
  readonly revoke: (id: bigint) => Promise<unknown>;
  readonly random: () => number;
}

/**
 * The holder stops relying on its lease when so much of the time is left. It allows for clocks of which one runs up to a
 * tenth faster than another.
 */
const MARGIN_SHARE = 0.1;

/** How much longer the lease can be relied on; negative: no more. */
export function reliableMs({ sent, ttlMs }: LeaseTerm): number {
  return ttlMs * (1 - MARGIN_SHARE) - elapsedMs(sent);
}

/** A lease is renewed when a quarter to a third of its time has gone, so that those granted together drift apart. */
export const MIN_RENEWAL_SHARE = 0.25;
const MAX_RENEWAL_SHARE = 1 / 3;
/** Between attempts, and between looks at the clock: timers stand still while the machine is suspended. */
const STEP_SHARE = 0.05;
/** Timers of more than 24 days fire at once, so longer waits are split. */
const MAX_TIMER_MS = 24 * 60 * 60 * 1_000;

export class Lease implements AsyncDisposable {
  readonly id: bigint;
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
   * Fires when the lease is lost, was revoked, or could not be renewed in time. While it has not fired the keys are there, unless
   * this process stood still or the machine was suspended, or another client has just revoked the lease: what must not be done by
   * two at once is fenced (see `Lock.held`).
   */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  /**
   * How much longer the lease can be relied on if it is not renewed. Also right after this process stood still, or the machine was
   * suspended.
   */
  get remainingMs(): number {
    return this.signal.aborted ? 0 : Math.max(0, reliableMs(this.#term));
  }

  /** How long the keys are there at the least after `signal` has fired because no node answered. */
  get marginMs(): number {
    return Math.min(this.ttlMs * MARGIN_SHARE, MAX_TIMER_MS);
  }

  /** Ends the lease and deletes its keys. @throws PlacementError, and then it expires by itself */
  async revoke(): Promise<void> {
    this.#lose("it was revoked by its holder");
    await this.#context.revoke(this.id);
  }

  /** It is not renewed any more: its keys stay until it expires. */
  abandon(): void {
    this.#lose("its holder does not renew it any more");
  }

  /** As `revoke`; where that fails, the lease expires by itself. */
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
    // It keeps the process alive: a client that only waits for the signal has no connection either while a leader is elected.
    this.#expiry =
      delayMs > MAX_TIMER_MS
        ? setTimeout(() => this.#expireAfter(this.remainingMs), MAX_TIMER_MS)
        : setTimeout(() => this.#lose("it could not be renewed in time"), delayMs);
  }

  /** @param dueMs since the request that was answered last */
  #renewAfter(dueMs: number): void {
    clearTimeout(this.#renewal);
    const waitMs = dueMs - elapsedMs(this.#term.sent);
    if (waitMs <= 0) void this.#renew();
    else this.#renewal = setTimeout(() => this.#renewAfter(dueMs), Math.min(waitMs, this.#stepMs));
  }

  async #renew(): Promise<void> {
    const stepMs = this.#stepMs;
    try {
      // Time that has passed at once: the machine was suspended, or its clock was set. One attempt tells what became of the lease.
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
