// The types of a database's leases, which are the same on a replica and on a remote client.

import type { StateCallOptions } from "../../raft/routing/local-client.js";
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
}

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
