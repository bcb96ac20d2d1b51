// A lease of the store, as its holder sees it.

import { PlacementError } from "../../client/error.js";
import { LeaseHolder, type Renewal, SYSTEM_HOLDER_CLOCK } from "../../protocol/lease-holder.js";
import { rejectingLater } from "../../util/next-turn.js";

/** The lifetime of a lease after one grant or renewal. */
export interface LeasePeriod extends Renewal {
  readonly id: bigint;
}

export interface LeaseContext {
  readonly keep: (id: bigint, call: { readonly deadlineMs: number }) => Promise<LeasePeriod>;
  readonly revoke: (id: bigint) => Promise<unknown>;
  readonly random: () => number;
}

/**
 * A lease of the store, held by this client. It renews itself, and reports that it is lost before any node can have expired it.
 * Its counterpart for a database is `HeldLease`.
 */
export class Lease implements AsyncDisposable {
  /** The lease's id, which `set` takes as `leaseId`. */
  readonly id: bigint;
  /** The time to live after each renewal. */
  readonly ttlMs: number;
  readonly #context: LeaseContext;
  readonly #holder: LeaseHolder;

  /** @internal Programs call `grantLease`. */
  constructor(term: LeasePeriod, context: LeaseContext) {
    this.id = term.id;
    this.ttlMs = term.ttlMs;
    this.#context = context;
    this.#holder = new LeaseHolder(term, {
      clock: SYSTEM_HOLDER_CLOCK,
      random: () => context.random(),
      renew: (deadlineMs) => context.keep(this.id, { deadlineMs }),
      isGone: (error) => error instanceof PlacementError && error.reason === "leaseNotFound",
      lossError: (why, cause) =>
        new PlacementError(`lease ${this.id} is lost: ${why}`, "leaseLost", "notApplied", undefined, cause),
    });
  }

  /**
   * Aborts when the lease is lost, revoked, or not renewed in time. Until then its keys exist, unless this process was paused,
   * the machine was suspended, or another client has just revoked the lease. Use fencing for work that must be exclusive (see
   * `Lock.held`).
   */
  get signal(): AbortSignal {
    return this.#holder.signal;
  }

  /**
   * How much longer the lease can be relied on without renewal. It is accurate even right after this process was paused or the
   * machine was suspended.
   */
  get remainingMs(): number {
    return this.#holder.remainingMs;
  }

  /** The minimum time that the keys still exist after `signal` aborts because no node responded. */
  get marginMs(): number {
    return this.#holder.marginMs;
  }

  /**
   * Ends the lease and deletes its keys.
   * @throws PlacementError, in which case the lease is left to expire
   */
  async revoke(): Promise<void> {
    this.#holder.lose("it was revoked by its holder");
    await rejectingLater(SYSTEM_HOLDER_CLOCK, this.#context.revoke(this.id));
  }

  /** Stops renewing the lease. Its keys remain until it expires. */
  abandon(): void {
    this.#holder.lose("its holder stopped renewing it");
  }

  /** The same as `revoke`. */
  close(): Promise<void> {
    return this.revoke();
  }

  /** Revokes the lease. If that fails, the lease is left to expire. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.revoke().catch(() => undefined);
  }
}
