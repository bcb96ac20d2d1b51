// The changes of the store by revision, from the oldest one that is kept. They are stored in the tables. While there are watches, the
// newest are also cached here.

import type { KvRecord } from "../../../gen/records/store_pb.js";
import { defined } from "../../../raft/core/defined.js";
import { maxOf, minOf } from "../../../raft/core/types.js";
import { ServiceError } from "../../../raft/routing/errors.js";
import type { Cancel, Clock } from "../../../util/clock.js";
import { systemClock } from "../../../util/system-clock.js";
import type { KeySpan } from "../kv-key-range.js";
import { type Change, positionAfter, withoutPrevious } from "../tables/change-pages.js";
import { KvVersions } from "../tables/kv-versions.js";
import { KvHistoryCleaner } from "./kv-history-cleaner.js";
import { KvWatchers, type NotifyWatcher } from "./kv-watchers.js";
import { ValueArena } from "./value-arena.js";
import { WatchScheduler } from "./watch-scheduler.js";

export interface KvEvent {
  readonly key: string;
  /** Undefined if the key was deleted. */
  readonly record: KvRecord | undefined;
  /** Undefined if the key did not exist, or if `lacksPrevious` is true. */
  readonly previous: KvRecord | undefined;
}

/** Whether the record that the event replaced was compacted. */
export function lacksPrevious({ record, previous }: KvEvent): boolean {
  return previous === undefined && (record === undefined || record.version > 1n);
}

/** Some of the events of one revision. */
export interface KvEvents {
  readonly events: readonly KvEvent[];
  /** Their approximate size. */
  readonly bytes: number;
  /** The position at which the revision continues, or undefined if it ends here. */
  readonly next: number | undefined;
}

/** A node removes its oldest revisions beyond these limits, even if nobody compacts. */
export interface KvHistoryLimits {
  /** Default 1,000,000. */
  readonly maxRevisions: number;
  /** The size limit for changed keys and the values that they replaced. Default 1 GiB. The newest revision is always kept. */
  readonly maxBytes: number;
}

export const DEFAULT_HISTORY_LIMITS: KvHistoryLimits = { maxRevisions: 1_000_000, maxBytes: 1024 ** 3 };
/** Additional limits while disk space is short, or while the index is in memory because command format 5 is not enabled yet. */
const TIGHT_LIMITS: KvHistoryLimits = { maxRevisions: 100_000, maxBytes: 32 * 1024 ** 2 };

const CACHE_BYTES = 8 * 1024 * 1024;
/** The estimated memory of an event, apart from its key and values. */
export const BYTES_PER_EVENT = 384;
/** A watch that is busy with its client does not wait for changes, so events are cached for this many revisions after a read. */
const CACHED_AFTER_READ = 20_000;
/** Evicted entries are cut off the array when there are this many. */
const TRIM_AT = 1_024;
/** One read from the tables ends after this many bytes. */
const READ_BYTES = 256 * 1024;
/** Thousands of watches may need a progress notification, so they get one at most this often. */
const MIN_PROGRESS_MS = 1_000;
/** How long the changes that an up-to-date watch was woken for outlast a compaction. */
const WATCH_HOLD_MS = 30_000;

export class KvHistory {
  /** Decides when each watch may read. */
  readonly scheduler: WatchScheduler;
  /** While it is set, little history is kept, so that deleting keys frees disk space. */
  isSpaceShort = false;
  readonly #given: KvHistoryLimits;
  readonly #versions: KvVersions;
  readonly #cleaner: KvHistoryCleaner;
  readonly #watchers = new KvWatchers();
  /** The watches that were woken and have not caught up yet. The first one has waited longest, and for the oldest revision. */
  readonly #woken = new Map<object, { readonly revision: bigint; readonly untilMs: number }>();
  readonly #clock: Pick<Clock, "nowMs">;
  #head = 0n;
  #floor = 0n;
  #compacted = 0n;
  /** The newest revisions without a gap, from `#firstCached` on. The last one is `#head`. */
  #cache: (KvEvents | undefined)[] = [];
  #firstCached = 0;
  #cachedBytes = 0;
  /** The events of the revision that is being written, as long as they fit into the cache. */
  #pending: KvEvent[] = [];
  #pendingBytes = 0;
  #pendingCount = 0;
  /** The number of further revisions whose events are cached although no watch waits. */
  #revisionsToCache = 0;
  readonly #values = new ValueArena();
  #hasWoken = false;
  #ended = false;
  #progressAt = 0n;
  #progressMs = Number.NEGATIVE_INFINITY;
  #bytesSinceProgress = 0;

  constructor(
    limits: Partial<KvHistoryLimits> = {},
    clock: Pick<Clock, "nowMs" | "soon" | "after"> = systemClock,
    versions = new KvVersions(),
  ) {
    this.#given = { ...DEFAULT_HISTORY_LIMITS, ...defined(limits) };
    this.#clock = clock;
    this.#versions = versions;
    this.#cleaner = new KvHistoryCleaner(versions);
    this.scheduler = new WatchScheduler(clock);
  }

  /** Changes up to and including this revision are not kept. */
  get floor(): bigint {
    return this.#floor;
  }

  /** The newest revision. */
  get head(): bigint {
    return this.#head;
  }

  /** The size of the change log. */
  get bytes(): number {
    return this.#versions.log.bytes;
  }

  /** Watches that wait for a change right now. */
  get listeners(): number {
    return this.#watchers.size;
  }

  /** Whether there are any watches, including those that are busy with the last change. */
  get isWatched(): boolean {
    return this.#hasWoken || this.#watchers.size > 0 || this.scheduler.areAwaited;
  }

  /** A watch whose last response is of an earlier revision needs a progress notification, or it could soon not be resumed. */
  get remindedAt(): bigint {
    return this.#progressAt;
  }

  get ended(): boolean {
    return this.#ended;
  }

  /** Call this after the tables were opened or replaced. */
  load(head: bigint, compacted = 0n): void {
    const formerHead = this.#head;
    this.#cleaner.load(head);
    this.#head = head;
    this.#floor = maxOf(this.#cleaner.removedUpTo, this.#incompleteUpTo(compacted));
    this.#evictAll();
    this.#progressAt = head;
    this.#bytesSinceProgress = 0;
    this.compact(compacted);
    this.#watchers.notifyAll(formerHead + 1n);
    // What the new tables lack cannot be held.
    this.#woken.clear();
  }

  /** Writes a change of the next revision. Readers see it after `commit`. */
  write(event: KvEvent): void {
    this.#versions.write(this.#head + 1n, event.key, event.record, event.previous);
    this.#pendingBytes += sizeOf(event);
    this.#pendingCount += 1;
    const isWanted = this.#watchers.size > 0 || this.#revisionsToCache > 0;
    if (!isWanted || this.#pendingBytes > CACHE_BYTES) return;
    const { key, record, previous } = event;
    this.#pending.push({ key, record: this.#copy(record), previous: this.#copy(previous) });
  }

  /** Completes the next revision. */
  commit(): void {
    const events = this.#pending;
    const bytes = this.#pendingBytes;
    const isCached = events.length === this.#pendingCount;
    const revision = this.#head + 1n;
    this.#pending = [];
    this.#pendingBytes = 0;
    this.#pendingCount = 0;
    if (this.#revisionsToCache > 0) this.#revisionsToCache -= 1;
    // The log has no gaps.
    if (bytes === 0) this.#versions.log.append(revision, "", undefined);
    this.#head = revision;
    this.#bytesSinceProgress += bytes;
    if (!isCached) {
      this.#evictAll();
      // Its keys are not in memory, so every watch reads it.
      this.#watchers.notifyAll(revision);
    } else {
      // An array that has grown keeps capacity for more.
      this.#cache.push({ events: events.slice(), bytes, next: undefined });
      this.#cachedBytes += bytes;
      for (const { key } of events) this.#watchers.changed(key, revision);
      while (this.#cachedBytes > CACHE_BYTES) this.#evictOldest();
    }
    this.#raiseFloor();
  }

  /** Records that the store was compacted up to this revision. */
  compact(revision: bigint): void {
    this.#compacted = revision;
    this.#raiseFloor();
  }

  /** Removes a small part of the expired history from the tables. Returns whether there may be more to remove. */
  clean(): boolean {
    const { maxBytes } = this.#limits;
    // On a full disk, the deletion that frees space may be the last write that is possible.
    const newest = this.isSpaceShort ? this.#head : this.#head - 1n;
    const delivered = this.#deliveredUpTo();
    const retention = {
      floor: minOf(this.#floor, delivered),
      compacted: minOf(this.#compacted, delivered),
      maxBytes,
      lastRemovable: this.#isTight ? newest : minOf(newest, delivered),
    };
    if (!this.#cleaner.step(retention)) return false;
    this.#raiseFloor();
    return true;
  }

  /** Whether `clean` may have more to do once the reads and watches in progress have moved on. */
  get isHeld(): boolean {
    return this.#woken.size > 0 || this.#cleaner.isHeld;
  }

  /** Whether reads or watches in progress keep `clean` from erasing what was compacted up to this revision. */
  isHeldBefore(revision: bigint): boolean {
    return this.#deliveredUpTo() < revision || this.#cleaner.isHeldBefore(revision);
  }

  /**
   * Keeps the changes from `revision` on for a watch that was up to date until then, whatever is compacted. A follower may apply a
   * change and its compaction at once, and a watch may have to wait for its slice.
   */
  holdFor(watch: object, revision: bigint): void {
    this.#woken.set(watch, { revision, untilMs: this.#clock.nowMs() + WATCH_HOLD_MS });
  }

  /** Whether the changes that the watch needs next are still held for it. */
  isHeldFor(watch: { readonly next: bigint }): boolean {
    const untilMs = this.#woken.get(watch)?.untilMs;
    return untilMs !== undefined && watch.next > this.#cleaner.removedUpTo && this.#clock.nowMs() < untilMs;
  }

  releaseFor(watch: object): void {
    this.#woken.delete(watch);
  }

  /**
   * Keeps the store readable at a revision, whatever is compacted, until the returned function is called.
   * @throws ServiceError `compacted`
   */
  hold(revision: bigint): () => void {
    if (revision < maxOf(this.#floor, this.#compacted)) throw this.#compactedError(revision);
    return this.#cleaner.hold(revision);
  }

  /**
   * The events of a revision within a span, from a position on. A large revision takes several calls.
   * @param isHeld the result of `isHeldFor`
   * @throws ServiceError `compacted`; StorageFault
   */
  read(revision: bigint, span: Pick<KeySpan, "includes">, position = 0, isHeld = false): KvEvents {
    if (!isHeld) this.requireNotCompacted(revision);
    this.#revisionsToCache = CACHED_AFTER_READ;
    const found = this.#readCached(revision, span, position) ?? this.#readStored(revision, span, position);
    if (isHeld || revision > this.#compacted) return found;
    return { ...found, events: found.events.map((event) => withoutPrevious(event, revision)) };
  }

  /** @throws ServiceError `compacted` unless every change from `revision` on is kept */
  requireNotCompacted(revision: bigint): void {
    if (revision <= this.#floor) throw this.#compactedError(revision);
  }

  /** Whether the history is nearly at its limits, and `revision` is in its oldest quarter. */
  isNearlyCompacted(revision: bigint): boolean {
    const { maxRevisions, maxBytes } = this.#limits;
    const count = Number(this.#head - this.#floor);
    const isFull = count * 4 > maxRevisions * 3 || this.bytes * 4 > maxBytes * 3;
    return isFull && Number(revision - this.#floor) * 4 <= count;
  }

  /** Notifies once of the next change of one of these keys. The caller must always cancel it in the end. */
  onChange(span: KeySpan, notify: NotifyWatcher): Cancel {
    return this.#watchers.add(span, notify);
  }

  /** Notifies the watches of what was committed. Call it once for many revisions, but before anything else runs. */
  wake(): void {
    this.#hasWoken = this.#watchers.size > 0;
    this.#watchers.notify();
    this.#notifyProgress();
  }

  /** Wakes every watch, for an event other than a change. */
  wakeAll(): void {
    this.#watchers.notifyAll(this.#head + 1n);
  }

  /** Ends the history, because the store is closed or has failed. */
  end(): void {
    this.#ended = true;
    this.wakeAll();
  }

  /** Returns the revision up to which no watch holds any change. */
  #deliveredUpTo(): bigint {
    if (this.#woken.size === 0) return this.#head;
    const nowMs = this.#clock.nowMs();
    for (const [watch, { revision, untilMs }] of this.#woken) {
      if (nowMs < untilMs) return revision - 1n;
      this.#woken.delete(watch);
    }
    return this.#head;
  }

  get #isTight(): boolean {
    return this.isSpaceShort || !this.#versions.hasIndexesOnDisk;
  }

  get #limits(): KvHistoryLimits {
    if (!this.#isTight) return this.#given;
    return {
      maxRevisions: Math.min(this.#given.maxRevisions, TIGHT_LIMITS.maxRevisions),
      maxBytes: Math.min(this.#given.maxBytes, TIGHT_LIMITS.maxBytes),
    };
  }

  /** The history of an old file can begin with a very large revision that lacks the records that it replaced. */
  #incompleteUpTo(compacted: bigint): bigint {
    const { log } = this.#versions;
    const first = log.pageAfter("")?.changes ?? [];
    const last = first.at(-1);
    const second = (last && log.pageFrom(positionAfter(last))?.changes) ?? [];
    const isIncomplete = (change: Change): boolean =>
      change.key !== "" &&
      change.revision > compacted &&
      lacksPrevious({ ...change, record: this.#versions.recordAfter(change) });
    return [...first, ...second].findLast(isIncomplete)?.revision ?? 0n;
  }

  /** The value may be a view of a much larger buffer, which the cache must not keep alive. */
  #copy(record: KvRecord | undefined): KvRecord | undefined {
    return record && { ...record, value: this.#values.copy(record.value) };
  }

  #readCached(revision: bigint, span: Pick<KeySpan, "includes">, position: number): KvEvents | undefined {
    const at = this.#cache.length - 1 - Number(this.#head - revision);
    const cached = at >= this.#firstCached ? this.#cache[at] : undefined;
    if (cached === undefined) return undefined;
    const events = cached.events.filter(({ key }, index) => index >= position && span.includes(key));
    if (events.length === cached.events.length) return cached;
    return { events, bytes: events.reduce((sum, event) => sum + sizeOf(event), 0), next: undefined };
  }

  #readStored(revision: bigint, span: Pick<KeySpan, "includes">, position: number): KvEvents {
    const { log } = this.#versions;
    const page = revision > this.#head ? undefined : log.pageFrom({ revision, position });
    const events: KvEvent[] = [];
    let bytes = 0;
    let next = position;
    for (const change of page?.changes ?? []) {
      if (change.revision > revision) return { events, bytes, next: undefined };
      if (change.revision < revision || change.position < position) continue;
      if (bytes >= READ_BYTES) return { events, bytes, next };
      next = change.position + 1;
      const { key, previous } = change;
      if (key === "" || !span.includes(key)) continue;
      const event = { key, record: this.#versions.recordAfter(change), previous };
      events.push(event);
      bytes += sizeOf(event);
    }
    const continues =
      next > position && log.pageFrom({ revision, position: next })?.changes[0]?.revision === revision;
    return { events, bytes, next: continues ? next : undefined };
  }

  #compactedError(revision: bigint): ServiceError {
    return new ServiceError(
      "compacted",
      `revision ${revision} was compacted: this node keeps changes from ${this.#floor + 1n} on; read the current state and continue from its revision`,
    );
  }

  #raiseFloor(): void {
    const { maxRevisions } = this.#limits;
    let floor = maxOf(this.#floor, maxOf(this.#compacted - 1n, this.#cleaner.removedUpTo));
    if (this.#head - floor > maxRevisions) floor = this.#head - BigInt(maxRevisions);
    this.#floor = floor;
    while (this.#cache.length - this.#firstCached > this.#head - floor) this.#evictOldest();
  }

  /** Wakes all watches for a progress notification whenever a quarter of the retention limit has been written. */
  #notifyProgress(): void {
    const { maxRevisions, maxBytes } = this.#limits;
    const revisions = Number(this.#head - this.#progressAt);
    if (revisions * 4 < maxRevisions && this.#bytesSinceProgress * 4 < maxBytes) return;
    const nowMs = this.#clock.nowMs();
    if (nowMs - this.#progressMs < MIN_PROGRESS_MS) return;
    this.#progressMs = nowMs;
    this.#progressAt = this.#head;
    this.#bytesSinceProgress = 0;
    // Watches that still wait have seen everything.
    this.#watchers.notifyAll(this.#head + 1n);
  }

  #evictOldest(): void {
    this.#cachedBytes -= this.#cache[this.#firstCached]?.bytes ?? 0;
    this.#cache[this.#firstCached] = undefined;
    this.#firstCached += 1;
    if (this.#firstCached < TRIM_AT || this.#firstCached * 2 < this.#cache.length) return;
    this.#cache = this.#cache.slice(this.#firstCached);
    this.#firstCached = 0;
  }

  #evictAll(): void {
    this.#cache = [];
    this.#firstCached = 0;
    this.#cachedBytes = 0;
  }
}

function sizeOf({ key, record, previous }: KvEvent): number {
  return BYTES_PER_EVENT + key.length + (record?.value.length ?? 0) + (previous?.value.length ?? 0);
}
