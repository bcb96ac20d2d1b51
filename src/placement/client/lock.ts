// Locks and elections on leases. Every candidate writes a key of its own under the lock's name; the oldest key has the lock. The
// others each wait for the key before theirs, so that a release wakes one of them and not all.

import { randomBytes } from "node:crypto";
import { systemClock } from "../../node/loop/system-clock.js";
import { delay } from "../../util/delay.js";
import { abortedWith } from "./abort.js";
import { PlacementError } from "./error.js";
import { requireText } from "./key-space.js";
import type { KeyedEntry, KeySelection, RangePage, TxnCompare } from "./kv.js";
import type { Lease } from "./lease.js";
import type { ValueInput } from "./values.js";
import type { WatchClientOptions, WatchUpdate } from "./watch.js";

export interface LockOptions {
  /** The lock goes when this lease does. Default: one of its own, which is revoked with the lock. */
  readonly lease?: Lease | undefined;
  /** Of the lease of its own: how long others wait at most after this process has died. Default 10,000. */
  readonly ttlMs?: number | undefined;
  /** Gives up waiting. */
  readonly signal?: AbortSignal | undefined;
  /** Called with the key that is waited for, whenever that is another one; never, when the lock is free. */
  readonly onWaiting?: ((key: string) => void) | undefined;
}

/** What is asked of the client here. */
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
 * A caller that gives up first leaves the queue, so that no other waits behind it, but does not wait for a cluster that does not
 * answer.
 */
const LEAVE_QUEUE_MS = 500;
/** Whose deletion of a key is refused so has not written it either. */
const REFUSALS: ReadonlySet<string> = new Set(["invalidArgument", "permissionDenied", "tooLarge"]);

/** A lock that is held, or an election that was won. */
export class Lock implements AsyncDisposable {
  constructor(
    readonly key: string,
    /** The fencing token: a later holder has a higher one. */
    readonly revision: bigint,
    readonly lease: Lease,
    private readonly free: () => Promise<unknown>,
  ) {}

  /** Fires when the lock is lost; see `Lease.signal`. */
  get signal(): AbortSignal {
    return this.lease.signal;
  }

  /** For the `compare` of a transaction: then it is done only if this lock is still held, however long it was on its way. */
  get held(): TxnCompare {
    return { key: this.key, createRevision: this.revision };
  }

  /**
   * Lets the next one in. @throws PlacementError, and then it is free when its lease expires; with a lease of the caller's, as
   * soon as the cluster answers again
   */
  async release(): Promise<void> {
    await this.free();
  }

  /** As `release`, and does not throw. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.release().catch(() => undefined);
  }
}

/**
 * Waits for its turn, in the order in which the waiting began. @throws PlacementError; the reason of `signal`
 * @param closing fires when the client can make no further call
 */
export async function acquireLock(
  client: LockClient,
  name: string,
  value: ValueInput,
  { lease: shared, ttlMs = DEFAULT_TTL_MS, signal, onWaiting }: LockOptions,
  closing: AbortSignal,
): Promise<Lock> {
  signal?.throwIfAborted();
  const { prefix } = queuePrefix(name);
  const lease =
    shared ??
    (await client.grantLease({ ttlMs, signal }).catch((error: unknown) => {
      signal?.throwIfAborted();
      throw error;
    }));
  // Another one for each call, so that two calls with one lease do not share the lock.
  const key = `${prefix}${lease.id.toString(16)}-${randomBytes(8).toString("hex")}`;
  const free = () =>
    shared === undefined ? lease.revoke() : deleteWithRetries(client, key, shared.signal, closing);
  const giveUp = abortedWith(signal, lease.signal);
  try {
    const { modRevision } = await client.set(key, value, { leaseId: lease.id, signal: giveUp.signal });
    await waitForTurn(client, name, key, giveUp.signal, onWaiting);
    return new Lock(key, modRevision, lease, free);
  } catch (error) {
    // Before it is freed: that ends a lease of its own, which would pass for the reason.
    const why: unknown = giveUp.signal.aborted ? giveUp.signal.reason : error;
    const freed = new AbortController();
    void free()
      .catch(() => undefined)
      .then(() => freed.abort());
    await delay(systemClock, LEAVE_QUEUE_MS, freed.signal);
    throw why;
  } finally {
    giveUp.abort();
  }
}

/**
 * Goes on in the background after a failure: the lease would keep the key, and so the lock, for as long as its holder lives.
 * @throws PlacementError of the first attempt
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
 * The holder of the lock, or the winner of the election, from now on: at once, and whenever that or the value changes; undefined:
 * none. Ends with the signal, or the client. @throws PlacementError
 */
export async function* observeLock(
  client: LockClient,
  name: string,
  signal: AbortSignal,
): AsyncGenerator<KeyedEntry | undefined> {
  let told: bigint | undefined;
  for (;;) {
    try {
      const { entries, revision } = await readQueue(client, name, false, signal);
      const waiting = new Map(entries.map((entry) => [entry.key, entry]));
      const news = () => {
        const [first] = oldestFirst([...waiting.values()]);
        if (told === (first?.modRevision ?? 0n)) return [];
        told = first?.modRevision ?? 0n;
        return [first];
      };
      yield* news();
      const watched = { fromRevision: revision + 1n, signal };
      for await (const { changes } of client.watch(queuePrefix(name), watched)) {
        for (const change of changes) {
          const key = change.kind === "set" ? change.entry.key : change.key;
          if (change.kind === "set" && isContender(change.entry)) waiting.set(key, change.entry);
          else waiting.delete(key);
        }
        yield* news();
      }
      return;
    } catch (error) {
      if (signal.aborted) return;
      if (!isCompacted(error)) throw error;
    }
  }
}

async function waitForTurn(
  client: LockClient,
  name: string,
  key: string,
  signal: AbortSignal,
  onWaiting: LockOptions["onWaiting"],
): Promise<void> {
  let told: string | undefined;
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
    if (before.key !== told) onWaiting?.(before.key);
    told = before.key;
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
    // It may be gone for long: the queue tells.
    if (!isCompacted(error)) throw error;
  }
}

/** All pages, which are of one revision. */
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
      // The revision of the first page is forgotten: a newer one does as well.
      entries = [];
      pageToken = undefined;
    }
  }
}

/** Others may keep keys of their own below the name. */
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
