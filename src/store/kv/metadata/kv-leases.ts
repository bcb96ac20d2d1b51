// The leases of the store and their keys. This is replicated state, so it has no clock: the leader decides when a lease has
// expired (kv-lessor.ts), and proposes its revocation.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { KvLeaseSchema } from "../../../gen/records/store_pb.js";
import type { Cancel } from "../../../util/clock.js";
import { type CommandLimits, MAX_KEYS_PER_LEASE, MAX_LEASED_KEYS } from "../kv-limits.js";
import type { MetadataChange } from "./kv-metadata.js";
import { LeaseKeys, type ReadonlyLeaseKeys } from "./lease-keys.js";

export interface KvLease {
  readonly id: bigint;
  readonly ttlMs: number;
  readonly keys: ReadonlyLeaseKeys;
  /** The lease was restored from a backup, and cannot be renewed. */
  readonly isRestored: boolean;
  /** The log index of the grant, or 0n if that was before command format 5. */
  readonly grantedIndex: bigint;
  /** An upper bound on the time that remained when the checkpoint was applied. Undefined if there is no checkpoint. */
  readonly checkpointMs: number | undefined;
}

interface MutableLease extends KvLease {
  readonly keys: LeaseKeys;
  checkpointMs: number | undefined;
}

export type LeaseChange =
  | { readonly kind: "granted" | "checkpointed" | "ended"; readonly lease: KvLease }
  | { readonly kind: "loaded" };

export type LeaseReader = Pick<
  KvLeases,
  "get" | "ids" | "count" | "keyCount" | "onChange" | typeof Symbol.iterator
>;

/** A key that is to be written under a lease, or under none if `leaseId` is 0n. */
export interface LeasedWrite {
  readonly key: string;
  readonly leaseId: bigint;
}

/** Why a write under a lease cannot be done. */
export type LeaseProblem = { readonly missingLeaseId: bigint } | { readonly overLimit: string };

export class KvLeases implements Iterable<KvLease> {
  #leases = new Map<bigint, MutableLease>();
  #dirty = new Set<bigint>();
  #keyCount = 0;
  readonly #listeners = new Set<(change: LeaseChange) => void>();

  get count(): number {
    return this.#leases.size;
  }

  /** The number of keys that are attached to any lease. */
  get keyCount(): number {
    return this.#keyCount;
  }

  [Symbol.iterator](): Iterator<KvLease> {
    return this.#leases.values();
  }

  /** The same object for as long as the lease lives, or until the state is replaced. */
  get(id: bigint): KvLease | undefined {
    return this.#leases.get(id);
  }

  /**
   * Replaces all leases with the stored ones.
   * @param keys the keys of each lease. This object takes ownership of the sets.
   * @throws the errors of `fromBinary`
   */
  load(bodies: Iterable<Uint8Array>, keys: ReadonlyMap<bigint, LeaseKeys>): void {
    this.#leases = new Map();
    this.#dirty = new Set();
    this.#keyCount = 0;
    for (const body of bodies) {
      const { leaseId: id, ttlMs, restored, grantedIndex, checkpointMs } = fromBinary(KvLeaseSchema, body);
      const own = keys.get(id) ?? new LeaseKeys();
      this.#leases.set(id, {
        id,
        ttlMs: Number(ttlMs),
        keys: own,
        isRestored: restored,
        grantedIndex,
        checkpointMs: checkpointMs === undefined ? undefined : Number(checkpointMs),
      });
      this.#keyCount += own.size;
    }
    this.#changed({ kind: "loaded" });
  }

  /** Returns the ids above `after`, in ascending order. */
  ids(after = 0n): BigUint64Array {
    const ids = new BigUint64Array(this.#leases.size);
    let count = 0;
    for (const id of this.#leases.keys()) if (id > after) ids[count++] = id;
    return ids.subarray(0, count).sort();
  }

  /** The listener runs while the command is being applied. */
  onChange(listener: (change: LeaseChange) => void): Cancel {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  grant(id: bigint, ttlMs: number, grantedIndex = 0n): void {
    const lease = {
      id,
      ttlMs,
      keys: new LeaseKeys(),
      isRestored: false,
      grantedIndex,
      checkpointMs: undefined,
    };
    this.#leases.set(id, lease);
    this.#changed({ kind: "granted", lease });
  }

  /** Sets the checkpoint of a lease, or removes it. */
  checkpoint(id: bigint, remainingMs: number | undefined): void {
    const lease = this.#leases.get(id);
    if (lease === undefined) return;
    lease.checkpointMs = remainingMs;
    this.#changed({ kind: "checkpointed", lease });
  }

  /** Removes a lease whose keys have been deleted. */
  forget(id: bigint): void {
    const lease = this.#leases.get(id);
    if (lease === undefined) return;
    this.#leases.delete(id);
    this.#changed({ kind: "ended", lease });
  }

  /** Checks that these writes, each of a different key, can be applied together. */
  problemOf(writes: readonly LeasedWrite[], { countsKeys }: CommandLimits): LeaseProblem | undefined {
    const added = new Map<bigint, number>();
    for (const { key, leaseId } of writes) {
      if (leaseId === 0n) continue;
      const lease = this.#leases.get(leaseId);
      if (lease === undefined) return { missingLeaseId: leaseId };
      if (lease.keys.has(key)) continue;
      const more = (added.get(leaseId) ?? 0) + 1;
      added.set(leaseId, more);
      if (countsKeys && lease.keys.size + more > MAX_KEYS_PER_LEASE) {
        return {
          overLimit: `lease ${leaseId} has ${shown(MAX_KEYS_PER_LEASE)} keys, the most that are allowed`,
        };
      }
    }
    const total = [...added.values()].reduce((sum, more) => sum + more, this.#keyCount);
    if (total <= MAX_LEASED_KEYS || added.size === 0) return undefined;
    return { overLimit: `${shown(MAX_LEASED_KEYS)} keys are attached to leases, the most that are allowed` };
  }

  /** Moves a key from one lease to another; 0n stands for no lease. */
  move(key: string, from: bigint, to: bigint): void {
    if (from === to) return;
    if (this.#leases.get(from)?.keys.delete(key) === true) this.#keyCount -= 1;
    const lease = this.#leases.get(to);
    if (lease === undefined) return;
    lease.keys.add(key);
    this.#keyCount += 1;
  }

  /** Returns the changes since the last call. The keys of a lease are not stored with it: each record names its lease. */
  takeDirty(): readonly MetadataChange[] {
    const dirty = this.#dirty;
    this.#dirty = new Set();
    return [...dirty].map((leaseId) => {
      const id = Buffer.alloc(8);
      id.writeBigUInt64BE(leaseId);
      const lease = this.#leases.get(leaseId);
      return { kind: "lease", id, body: lease && encodeLease(lease) };
    });
  }

  #changed(change: LeaseChange): void {
    if (change.kind !== "loaded") this.#dirty.add(change.lease.id);
    for (const listener of this.#listeners) listener(change);
  }
}

function encodeLease({ id, ttlMs, isRestored, grantedIndex, checkpointMs }: KvLease): Uint8Array {
  const stored = create(KvLeaseSchema, {
    leaseId: id,
    ttlMs: BigInt(ttlMs),
    restored: isRestored,
    grantedIndex,
  });
  if (checkpointMs !== undefined) stored.checkpointMs = BigInt(checkpointMs);
  return toBinary(KvLeaseSchema, stored);
}

function shown(count: number): string {
  return count.toLocaleString("en");
}
