// The types of a database's leases, which are the same on a replica and on a remote client.

import type { StateCallOptions } from "../../../raft/routing/local-client.js";
import type { TypedMachine } from "../typed/machine-types.js";

/** A lease of a database, which renews itself. `await using` releases it, unless its signal has aborted. */
export interface HeldLease extends AsyncDisposable {
  /** Aborts before the row can expire, when a renewal finds it gone, and on `release` and `abandon`. */
  readonly signal: AbortSignal;
  /**
   * How much longer the lease can be relied on without a renewal. While it is above 0, the row has not expired. Unlike `signal`, it
   * is accurate right after this process was paused, so check it before each action.
   */
  readonly remainingMs: number;
  /**
   * Aborts the signal, and then deletes the row and runs `onEnd`. It does nothing more if the lease has ended already.
   * @throws RaftNodeError, in which case the lease is left to expire, or CommandFailed if `onEnd` throws or rejects
   */
  release(options?: StateCallOptions): Promise<void>;
  /** Aborts the signal and stops renewing. The row stays until it expires. */
  abandon(): void;
}

/** The leases of one table, as in `db.leases.workers`. */
export interface LeaseTable<Key> {
  /**
   * Renews the lease of a row, and keeps renewing it. The options limit only this call, not the lease.
   * @throws CommandRejected `notFound` if the row is gone or has another epoch
   * @throws RaftNodeError `invalidArgument` if the row lacks a valid epoch or TTL, or the errors of a query
   */
  hold(key: Readonly<Key>, epoch: bigint | number, options?: StateCallOptions): Promise<HeldLease>;
  /** Renews a lease once, and returns its TTL in milliseconds, which counts from this call. @throws the errors of `hold` */
  renew(key: Readonly<Key>, epoch: bigint | number, options?: StateCallOptions): Promise<number>;
  /**
   * Holds the lease of a row, runs `work`, and releases the lease when that returns or throws. After a lapse, or an error of
   * an outage, it runs `work` again, which must therefore be safe to repeat. Runs never overlap, and an outage may have any length.
   * @throws CommandRejected `notFound` if the lease has ended, or another final error of `hold`
   * @throws RaftNodeError `nodeStopped` if the client or node is closed
   * @throws any other error of `work`, unless the run's signal has aborted
   */
  whileHeld(
    key: Readonly<Key>,
    epoch: bigint | number,
    work: (lease: LeaseRun) => unknown,
    options?: WhileHeldOptions,
  ): Promise<void>;
}

/** One run of the work of `whileHeld`. */
export interface LeaseRun {
  /** Aborts when the lease lapses or ends, when the call is stopped, and when the run ends. Pass it to everything that the work awaits. */
  readonly signal: AbortSignal;
  /**
   * How much longer the lease can be relied on. Check it before each action, because a paused process sees `signal` too late. Once it
   * has read 0, it stays 0. A stop alone does not make it 0 while the work finishes.
   */
  readonly remainingMs: number;
}

/** Options of `whileHeld`. */
export interface WhileHeldOptions {
  /** Stops the call: it aborts the run, awaits the work, releases the lease, and resolves. Default: none. */
  readonly signal?: AbortSignal | undefined;
}

/** The `LeaseTable` of a client, a replica or a test cluster. */
export type DatabaseLeaseTable<Key> = LeaseTable<Key>;

/** The type of `db.leases` and `replica.leases`. */
export type LeaseTables<M extends TypedMachine> = {
  readonly [Name in keyof LeaseKeysOf<M>]: LeaseTable<LeaseKeysOf<M>[Name]>;
};

/** Maps each table of leases to the type of its keys. */
type LeaseKeysOf<M extends TypedMachine> = M["types"] extends { readonly leases: infer Keys }
  ? Keys
  : unknown;

/** Gives an interface the member `leases` only if the machine has leases. `ViewsMember` explains how. */
export type LeasesMember<M extends TypedMachine> = LeasesOr<M, 0> & LeasesOr<M, 1>;

type LeasesOr<M extends TypedMachine, Otherwise> = Pick<
  M["types"] extends { readonly leases: unknown }
    ? {
        /** The leases of each table that the database lists, as in `await leases.workers.hold("w7", epoch)`. */
        readonly leases: LeaseTables<M>;
      }
    : M["types"] extends object
      ? { readonly leases: Otherwise }
      : { readonly leases?: unknown },
  "leases"
>;
