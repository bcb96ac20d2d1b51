// A page holds values in the order of their log indexes. Its header has its time, its last index and its count. Each value follows
// its index and its length.

const LAST_AT = 8;
const COUNT_AT = 16;
const HEADER_BYTES = 20;
const LENGTH_AT = 8;
const VALUE_AT = 12;
const FIRST_CAPACITY = 256;

export class Page {
  constructor(readonly bytes: Buffer) {}

  /** When it was completed, on the clock of the receipts. */
  get timeMs(): number {
    return this.bytes.readDoubleBE(0);
  }

  set timeMs(timeMs: number) {
    this.bytes.writeDoubleBE(timeMs, 0);
  }

  get last(): number {
    return this.bytes.readDoubleBE(LAST_AT);
  }

  get count(): number {
    return this.bytes.readUInt32BE(COUNT_AT);
  }

  get valueBytes(): number {
    return this.bytes.length - HEADER_BYTES - this.count * VALUE_AT;
  }

  *values(): Generator<readonly [index: number, value: Buffer]> {
    const { bytes } = this;
    for (let at = HEADER_BYTES; at < bytes.length;) {
      const end = at + VALUE_AT + bytes.readUInt32BE(at + LENGTH_AT);
      yield [bytes.readDoubleBE(at), bytes.subarray(at + VALUE_AT, end)];
      at = end;
    }
  }

  get(wanted: number): Buffer | undefined {
    for (const [index, value] of this.values()) if (index === wanted) return value;
    return undefined;
  }

  /** Returns a copy with the values up to this index, unless there are none. */
  copyUpTo(last: number): Page | undefined {
    if (this.last <= last) return new Page(Buffer.from(this.bytes));
    const builder = new PageBuilder();
    for (const [index, value] of this.values()) if (index <= last) builder.add(index, value);
    return builder.toPage(this.timeMs);
  }
}

export class PageBuilder {
  #memory = Buffer.alloc(0);
  #length = HEADER_BYTES;
  #count = 0;
  #last = 0;

  get count(): number {
    return this.#count;
  }

  get length(): number {
    return this.#length;
  }

  add(index: number, value: Uint8Array): void {
    const at = this.#length;
    this.#length += VALUE_AT + value.length;
    if (this.#length > this.#memory.length) {
      const larger = Buffer.allocUnsafe(Math.max(FIRST_CAPACITY, this.#length, 4 * this.#memory.length));
      larger.set(this.#memory);
      this.#memory = larger;
    }
    this.#memory.writeDoubleBE(index, at);
    this.#memory.writeUInt32BE(value.length, at + LENGTH_AT);
    this.#memory.set(value, at + VALUE_AT);
    this.#count += 1;
    this.#last = index;
  }

  /** The page shares the builder's memory. Returns undefined if it has no values. */
  toPage(timeMs: number): Page | undefined {
    if (this.#count === 0) return undefined;
    this.#memory.writeDoubleBE(timeMs, 0);
    this.#memory.writeDoubleBE(this.#last, LAST_AT);
    this.#memory.writeUInt32BE(this.#count, COUNT_AT);
    return new Page(this.#memory.subarray(0, this.#length));
  }
}
