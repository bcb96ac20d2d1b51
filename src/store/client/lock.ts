// Locks and elections built on leases. Each candidate writes its own key under the lock's name, and the oldest key holds the
// lock. Every other candidate waits for the key before its own, so a release wakes only one waiter.

import { randomBytes } from "node:crypto";
import { invalidArgument, PlacementError } from "../../client/error.js";
import { abortedWith } from "../../util/aborted-with.js";
import { delay } from "../../util/delay.js";
import { rejectingLater } from "../../util/next-turn.js";
import { checkedSignal } from "../../util/shared-signal.js";
import { systemClock } from "../../util/system-clock.js";
import type { KeySelection } from "./key-space.js";
import { requireText } from "./key-space.js";
import type { KeyedEntry, RangePage, TxnCompare } from "./kv.js";
import type { Lease } from "./lease.js";
import type { ValueInput } from "./values.js";
import type { WatchClientOptions, WatchUpdate } from "./watch.js";

/** Options of `PlacementClient.lock` and `PlacementClient.campaign`. */
export interface LockOptions {
  /** The lease whose end releases the lock. Default: a new lease, which is revoked when the lock is released. */
  readonly lease?: Lease | undefined;
  /** The TTL of the new lease, which is the longest that others wait after this process dies. Default 10,000. */
  readonly ttlMs?: number | undefined;
  /** Cancels the wait. */
  readonly signal?: AbortSignal | undefined;
  /** Called with the key ahead in the queue whenever that key changes. Never called if the lock is free. */
  readonly onWaiting?: ((key: string) => void) | undefined;
}

/** The part of the client that locks need. */
export interface LockClient {
  grantLease(options: { readonly ttlMs: number; readonly signal?: AbortSignal | undefined }): Promise<Lease>;
  set(
    key: string,
    value: ValueInput,
    options: { readonly leaseId: bigint; readonly signal: AbortSignal },
  ): Promise<{ readonly modRevision: bigint }>;
  delete(key: string): Promise<unknown>;
  range(
    keys: KeySelection,
    options: {
      readonly keysOnly: boolean;
      readonly pageToken: Uint8Array | undefined;
      readonly signal: AbortSignal | undefined;
    },
  ): Promise<RangePage>;
  watch(keys: KeySelection, options: WatchClientOptions): AsyncIterable<WatchUpdate>;
}

const DEFAULT_TTL_MS = 10_000;
const DELETE_AGAIN_MS = 1_000;
/**
 * How long a cancelled caller waits for its key to leave the queue. Leaving unblocks the waiters behind it, but the caller must
 * not hang on an unresponsive cluster.
 */
const LEAVE_QUEUE_MS = 500;
/** If deleting a key fails for one of these reasons, writing it must have failed too. */
const REFUSALS: ReadonlySet<string> = new Set(["invalidArgument", "permissionDenied", "tooLarge"]);

/** A lock that is held, or an election that was won. */
export class Lock implements AsyncDisposable {
  /** @internal Programs call `lock` or `campaign`. */
  constructor(
    /** The holder's key in the store. */
    readonly key: string,
    /** The fencing token. A later holder always has a higher one. */
    readonly revision: bigint,
    /** The lease that keeps the key alive. */
    readonly lease: Lease,
    private readonly free: () => Promise<unknown>,
  ) {}

  /** Aborts when the lock is lost. See `Lease.signal`. */
  get signal(): AbortSignal {
    return this.lease.signal;
  }

  /**
   * A comparison for a transaction's `compare` list. It holds only if this lock is still held, however long the request was
   * delayed.
   */
  get held(): TxnCompare {
    return { key: this.key, createRevision: this.revision };
  }

  /**
   * Releases the lock to the next waiter.
   * @throws PlacementError, in which case the lock is released when its lease expires. With a lease supplied by the caller, it is
   *   released as soon as the cluster responds again.
   */
  async release(): Promise<void> {
    await rejectingLater(systemClock, this.free());
  }

  /** The same as `release`. */
  close(): Promise<void> {
    return this.release();
  }

  /** Releases the lock, ignoring errors. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.release().catch(() => undefined);
  }
}

/**
 * Acquires the lock. Waiters are served in arrival order.
 * @param closing aborts when the client can make no further call
 * @throws PlacementError, or the abort reason of `signal`
 */
export async function acquireLock(
  client: LockClient,
  name: string,
  value: ValueInput,
  { lease: shared, ttlMs = DEFAULT_TTL_MS, signal: given, onWaiting }: LockOptions,
  closing: AbortSignal,
): Promise<Lock> {
  const signal = checkedSignal(given, invalidArgument);
  signal?.throwIfAborted();
  const { prefix } = queuePrefix(name);
  const lease =
    shared ??
    (await client.grantLease({ ttlMs, signal }).catch((error: unknown) => {
      signal?.throwIfAborted();
      throw error;
    }));
  // The key is unique per call, so that two calls with the same lease do not share the lock.
  const key = `${prefix}${lease.id.toString(16)}-${randomBytes(8).toString("hex")}`;
  const free = () =>
    shared === undefined ? lease.revoke() : deleteWithRetries(client, key, shared.signal, closing);
  const cancellation = abortedWith(signal, lease.signal);
  try {
    const { modRevision } = await client.set(key, value, { leaseId: lease.id, signal: cancellation.signal });
    await waitForLock(client, name, key, cancellation.signal, onWaiting);
    return new Lock(key, modRevision, lease, free);
  } catch (error) {
    // Read the reason first. Freeing revokes the lock's own lease, which would be mistaken for the reason.
    const why: unknown = cancellation.signal.aborted ? cancellation.signal.reason : error;
    const freed = new AbortController();
    void free()
      .catch(() => undefined)
      .then(() => freed.abort());
    await delay(systemClock, LEAVE_QUEUE_MS, freed.signal);
    throw why;
  } finally {
    cancellation.abort();
  }
}

/**
 * Deletes the key, retrying in the background after a failure. Otherwise the lease would keep the key, and so the lock, for as
 * long as its holder lives.
 * @throws PlacementError from the first attempt
 */
async function deleteWithRetries(
  client: LockClient,
  key: string,
  leaseLost: AbortSignal,
  closing: AbortSignal,
): Promise<void> {
  try {
    await client.delete(key);
  } catch (error) {
    if (error instanceof PlacementError && !REFUSALS.has(error.reason)) {
      const stopRetrying = abortedWith(leaseLost, closing);
      void delay(systemClock, DELETE_AGAIN_MS, stopRetrying.signal)
        .then(() => {
          if (stopRetrying.signal.aborted) return;
          stopRetrying.abort();
          return deleteWithRetries(client, key, leaseLost, closing);
        })
        .catch(() => undefined);
    }
    throw error;
  }
}

/**
 * Yields the holder of the lock or election immediately, then whenever the holder or its value changes. Yields undefined if there
 * is none. Ends when the signal aborts or the client closes.
 * @throws PlacementError
 */
export async function* observeLock(
  client: LockClient,
  name: string,
  signal: AbortSignal,
): AsyncGenerator<KeyedEntry | undefined> {
  let lastReported: bigint | undefined;
  for (;;) {
    try {
      const { entries, revision } = await readQueue(client, name, false, signal);
      const waiting = new Map(entries.map((entry) => [entry.key, entry]));
      const changedHolder = () => {
        const [first] = oldestFirst([...waiting.values()]);
        if (lastReported === (first?.modRevision ?? 0n)) return [];
        lastReported = first?.modRevision ?? 0n;
        return [first];
      };
      yield* changedHolder();
      const watched = { fromRevision: revision + 1n, signal };
      for await (const { changes } of client.watch(queuePrefix(name), watched)) {
        for (const change of changes) {
          const key = change.kind === "set" ? change.entry.key : change.key;
          if (change.kind === "set" && isContender(change.entry)) waiting.set(key, change.entry);
          else waiting.delete(key);
        }
        yield* changedHolder();
      }
      return;
    } catch (error) {
      if (signal.aborted) return;
      if (!isCompacted(error)) throw error;
    }
  }
}

async function waitForLock(
  client: LockClient,
  name: string,
  key: string,
  signal: AbortSignal,
  onWaiting: LockOptions["onWaiting"],
): Promise<void> {
  let lastReported: string | undefined;
  for (;;) {
    const { entries, revision } = await readQueue(client, name, true, signal);
    const queue = oldestFirst(entries);
    const place = queue.findIndex((entry) => entry.key === key);
    if (place === 0) return;
    const before = queue[place - 1];
    if (before === undefined) {
      const message = `stopped waiting for lock ${JSON.stringify(name)}: ${key}, this client's key in the queue, was deleted`;
      throw new PlacementError(message, "lockLost", "notApplied", undefined, undefined);
    }
    if (before.key !== lastReported) onWaiting?.(before.key);
    lastReported = before.key;
    await waitForDeletion(client, before.key, revision, signal);
    signal.throwIfAborted();
  }
}

async function waitForDeletion(
  client: LockClient,
  key: string,
  revision: bigint,
  signal: AbortSignal,
): Promise<void> {
  try {
    for await (const { changes } of client.watch({ key }, { fromRevision: revision + 1n, signal })) {
      if (changes.some(({ kind }) => kind === "delete")) return;
    }
  } catch (error) {
    // After a compaction the key may be long gone, so let the caller read the queue again.
    if (!isCompacted(error)) throw error;
  }
}

/** Reads all pages of the queue, at a single revision. */
async function readQueue(
  client: LockClient,
  name: string,
  keysOnly: boolean,
  signal: AbortSignal | undefined,
): Promise<{ readonly entries: readonly KeyedEntry[]; readonly revision: bigint }> {
  let entries: KeyedEntry[] = [];
  let pageToken: Uint8Array | undefined;
  for (;;) {
    try {
      const page = await client.range(queuePrefix(name), { keysOnly, pageToken, signal });
      entries.push(...page.entries.filter(isContender));
      pageToken = page.nextPageToken;
      if (pageToken === undefined) return { entries, revision: page.revision };
    } catch (error) {
      if (!isCompacted(error) || pageToken === undefined) throw error;
      // The first page's revision was compacted, so start again at a newer one.
      entries = [];
      pageToken = undefined;
    }
  }
}

/** Only keys with a lease are candidates, because applications may store other keys under the name. */
export function isContender({ leaseId }: Pick<KeyedEntry, "leaseId">): boolean {
  return leaseId !== undefined;
}

function queuePrefix(name: string): { readonly prefix: string } {
  return { prefix: `${requireText(name, "name")}/` };
}

function oldestFirst(entries: readonly KeyedEntry[]): KeyedEntry[] {
  return entries.toSorted((a, b) => (a.createRevision < b.createRevision ? -1 : 1));
}

function isCompacted(error: unknown): boolean {
  return error instanceof PlacementError && error.reason === "compacted";
}
