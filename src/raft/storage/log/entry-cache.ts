// Limits how many durable entries of all logs stay in memory. Eviction is oldest first across logs, so idle groups keep nothing.
// Entries that are not yet applied will be read again, so they stay longer.

/** Long-lived objects are expensive for the garbage collector, however small they are. */
const MAX_CACHED_ENTRIES = 1024;
/** The limits are multiplied by this for entries that have not yet been read to be applied. */
const UNREAD_FACTOR = 16;
/** Consumed slots are removed from the eviction queue once there are this many. */
const CUT_AFTER = 1024;
/** Maximum length of the eviction queue, which includes slots of entries that were removed in other ways. */
const MAX_QUEUED = 4 * MAX_CACHED_ENTRIES;

/** A log that keeps entries in memory. */
export interface CachingLog {
  /** Evicts the log's oldest entry. Returns false if that entry must stay, and true if it was evicted or there is none. */
  evictOldest(which: "applied" | "durable"): boolean;
}

export class EntryCache {
  /** The log of each cached entry, in insertion order. Slots before `#next` are consumed. */
  readonly #evictionOrder: CachingLog[] = [];
  #next = 0;
  #bytes = 0;
  #entries = 0;

  constructor(private readonly maxBytes: number) {}

  /** Records that `log` has cached an entry. */
  added(log: CachingLog, bytes: number): void {
    this.#evictionOrder.push(log);
    this.#bytes += bytes;
    this.#entries += 1;
  }

  /** Records that entries have left memory, by eviction or otherwise. */
  removed(bytes: number, entries: number): void {
    this.#bytes -= bytes;
    this.#entries -= entries;
  }

  /** Evicts entries beyond the limits. Called when entries become durable or are read to be applied. */
  trim(): void {
    while (this.#exceeds(1)) {
      const log = this.#evictionOrder[this.#next];
      if (log === undefined || !log.evictOldest(this.#exceeds(UNREAD_FACTOR) ? "durable" : "applied")) break;
      this.#next += 1;
    }
    if (this.#next < CUT_AFTER) return;
    this.#evictionOrder.splice(0, this.#next);
    this.#next = 0;
  }

  #exceeds(factor: number): boolean {
    if (this.#bytes > factor * this.maxBytes || this.#entries > factor * MAX_CACHED_ENTRIES) return true;
    return this.#evictionOrder.length - this.#next > factor * MAX_QUEUED;
  }
}
