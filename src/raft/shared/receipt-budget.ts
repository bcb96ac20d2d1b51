// Limits the receipts of all groups that share a log. A limit for each group would be multiplied by their number.

/** Bounds the memory of their index, which takes up to 24 bytes for each. */
const DEFAULT_MAX_KEYS = 20_000_000;
/** Even a full disk keeps this much, so that a prompt retry still gets its result. */
const MIN_RESULT_BYTES = 1024 * 1024;
const PAGES_PER_SLICE = 1_024;

export interface ReceiptUsage {
  readonly keys: number;
  /** The space that results take in the log's file. */
  readonly resultBytes: number;
}

/** The receipts of one group. Its methods do not throw: a failure stops that group, which then leaves the budget. */
export interface ReceiptHolder {
  usage(): ReceiptUsage;
  /** The time of its oldest page of results, on the clock of the process. Infinity if it has none. */
  oldestResultsMs(): number;
  dropOldestResults(): void;
  /** Resolves when the changes of all holders are durable. */
  flush(): Promise<void>;
}

const UNUSED: ReceiptUsage = { keys: 0, resultBytes: 0 };

export class ReceiptBudget {
  readonly #holders = new Map<ReceiptHolder, ReceiptUsage>();
  readonly #maxKeys: number;
  #keys = 0;
  #resultBytes = 0;
  #maxResultBytes = Number.POSITIVE_INFINITY;
  #isShrinking = false;

  /** @param scale the log's quota as a multiple of the default. A larger one allows more keys. */
  constructor(scale = 1) {
    this.#maxKeys = Math.max(1, scale) * DEFAULT_MAX_KEYS;
  }

  get keysLeft(): number {
    return this.#maxKeys - this.#keys;
  }

  get resultBytes(): number {
    return this.#resultBytes;
  }

  get maxResultBytes(): number {
    return this.#maxResultBytes;
  }

  /** Sets the space for results, and drops the oldest ones beyond it. */
  resize(bytes: number): void {
    this.#maxResultBytes = Math.max(MIN_RESULT_BYTES, bytes);
    void this.#shrink();
  }

  join(holder: ReceiptHolder): void {
    this.#holders.set(holder, UNUSED);
    this.#recount(holder);
    void this.#shrink();
  }

  leave(holder: ReceiptHolder): void {
    this.#recount(holder, UNUSED);
    this.#holders.delete(holder);
  }

  /** Must be called when the usage of a holder has changed. The write of its new results also deletes those that they displace. */
  update(holder: ReceiptHolder): void {
    this.#recount(holder);
    this.#dropSlice();
  }

  #recount(holder: ReceiptHolder, usage = holder.usage()): void {
    const before = this.#holders.get(holder);
    if (before === undefined) return;
    this.#keys += usage.keys - before.keys;
    this.#resultBytes += usage.resultBytes - before.resultBytes;
    this.#holders.set(holder, usage);
  }

  async #shrink(): Promise<void> {
    if (this.#isShrinking) return;
    this.#isShrinking = true;
    for (let holder = this.#dropSlice(); holder !== undefined; holder = this.#dropSlice())
      await holder.flush();
    this.#isShrinking = false;
  }

  /** Returns a holder whose results it has dropped, if there is one. */
  #dropSlice(): ReceiptHolder | undefined {
    let holder: ReceiptHolder | undefined;
    for (let left = PAGES_PER_SLICE; left > 0 && this.#resultBytes > this.#maxResultBytes; left -= 1) {
      holder = this.#holderOfOldestResults();
      if (holder === undefined) break;
      holder.dropOldestResults();
      this.#recount(holder);
    }
    return holder;
  }

  #holderOfOldestResults(): ReceiptHolder | undefined {
    let oldest: ReceiptHolder | undefined;
    let oldestMs = Number.POSITIVE_INFINITY;
    for (const holder of this.#holders.keys()) {
      const timeMs = holder.oldestResultsMs();
      if (timeMs >= oldestMs) continue;
      oldest = holder;
      oldestMs = timeMs;
    }
    return oldest;
  }
}
