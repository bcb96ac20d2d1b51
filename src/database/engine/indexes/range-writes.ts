// Follows the rows that a handler writes while it iterates over an index.

/** The part of a `Transaction` that lists its writes. */
export interface WriteLog {
  readonly savepoint: number;
  writesSince(savepoint: number): readonly { readonly key: string }[];
}

export class RangeWrites {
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
    for (const { key } of this.log.writesSince(this.#savepoint))
      if (key.startsWith(this.prefix)) keys.add(key);
    this.#savepoint = this.log.savepoint;
    return keys;
  }
}
