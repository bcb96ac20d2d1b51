// Follows the rows that a handler writes while it iterates over an index.

/** The part of a `Transaction` that lists its writes. */
export interface WriteLog {
  readonly savepoint: number;
  writesSince(savepoint: number): readonly { readonly key: string; readonly before: string | undefined }[];
}

export class RangeWrites {
  /** The first text that each changed row has had since the range began. */
  readonly #originals = new Map<string, string>();
  #savepoint: number;

  /** @param prefix begins the keys of the table's rows */
  constructor(
    private readonly log: WriteLog,
    private readonly prefix: string,
  ) {
    this.#savepoint = log.savepoint;
  }

  /** Returns the keys of the rows that were written since the last call. */
  take(): Set<string> {
    const keys = new Set<string>();
    for (const { key, before } of this.log.writesSince(this.#savepoint)) {
      if (!key.startsWith(this.prefix)) continue;
      keys.add(key);
      if (before !== undefined && !this.#originals.has(key)) this.#originals.set(key, before);
    }
    this.#savepoint = this.log.savepoint;
    return keys;
  }

  /** Returns undefined unless the row has been replaced or deleted since the range began. */
  originalOf(key: string): string | undefined {
    this.take();
    return this.#originals.get(key);
  }
}
