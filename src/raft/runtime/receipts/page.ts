// A page holds values in the order of their log indexes. Its header has its time, its last index and its count. Each value follows
// its index and its length.

const LAST_AT = 8;
const COUNT_AT = 16;
const HEADER_BYTES = 20;
const LENGTH_AT = 8;
const VALUE_AT = 12;
const FIRST_CAPACITY = 256;
const NO_MEMORY = Buffer.alloc(0);

const FILE_PAGE_BYTES = 4096;
/** What the log's file adds to a page: a checksum, and the header of LMDB. */
const FILE_HEADER_BYTES = 28;
/** A full page takes one page of the log's file. Only a page with a single value is larger. */
const FULL_PAGE_BYTES = FILE_PAGE_BYTES - FILE_HEADER_BYTES;
/** A key and its place in a node of the file's tree, which may be half empty. */
const FILE_KEY_BYTES = 96;

export class Page {
  constructor(readonly bytes: Buffer) {}

  /** When its last value was added, on the clock of the receipts. */
  get timeMs(): number {
    return this.bytes.readDoubleBE(0);
  }

  set timeMs(timeMs: number) {
    this.bytes.writeDoubleBE(timeMs, 0);
  }

  get first(): number {
    return this.bytes.readDoubleBE(HEADER_BYTES);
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

  /** The most that it takes in the log's file. Small pages share one of the file, and others take whole ones. */
  get fileBytes(): number {
    const bytes = this.bytes.length + FILE_HEADER_BYTES;
    return FILE_KEY_BYTES + Math.min(2 * bytes, Math.ceil(bytes / FILE_PAGE_BYTES) * FILE_PAGE_BYTES);
  }

  *values(): Generator<readonly [index: number, value: Buffer]> {
    const { bytes } = this;
    for (let at = HEADER_BYTES; at < bytes.length; at = this.#endOf(at))
      yield [bytes.readDoubleBE(at), bytes.subarray(at + VALUE_AT, this.#endOf(at))];
  }

  get(index: number): Buffer | undefined {
    const { bytes } = this;
    for (let at = HEADER_BYTES; at < bytes.length; at = this.#endOf(at))
      if (bytes.readDoubleBE(at) === index) return bytes.subarray(at + VALUE_AT, this.#endOf(at));
    return undefined;
  }

  /** Returns the part with the indexes above `after` and up to `upTo`, which may be the page itself, unless there are none. */
  between(after: number, upTo = Number.POSITIVE_INFINITY): Page | undefined {
    if (this.first > after && this.last <= upTo) return this;
    const builder = new PageBuilder();
    for (const [index, value] of this.values()) if (index > after && index <= upTo) builder.add(index, value);
    return builder.toPage(this.timeMs);
  }

  /** Whether a page of this length has room for the first value of this one. */
  beginsToFit(length: number): boolean {
    return length + this.#endOf(HEADER_BYTES) - HEADER_BYTES <= FULL_PAGE_BYTES;
  }

  followedBy(next: Page): Page {
    const bytes = Buffer.concat([this.bytes, next.bytes.subarray(HEADER_BYTES)]);
    return withHeader(bytes, Math.max(this.timeMs, next.timeMs), next.last, this.count + next.count);
  }

  /** Divides its values among full pages, and a last one with the rest. */
  *split(): Generator<Page> {
    const { bytes } = this;
    for (let end = HEADER_BYTES; end < bytes.length;) {
      const start = end;
      let count = 0;
      let last: number;
      do {
        last = bytes.readDoubleBE(end);
        end = this.#endOf(end);
        count += 1;
      } while (end < bytes.length && HEADER_BYTES + this.#endOf(end) - start <= FULL_PAGE_BYTES);
      if (count === this.count) yield this;
      else yield withHeader(Buffer.from(bytes.subarray(start - HEADER_BYTES, end)), this.timeMs, last, count);
    }
  }

  #endOf(at: number): number {
    return at + VALUE_AT + this.bytes.readUInt32BE(at + LENGTH_AT);
  }
}

export class PageBuilder {
  #memory = NO_MEMORY;
  #length = HEADER_BYTES;
  #count = 0;
  #last = 0;
  #timeMs = Number.NEGATIVE_INFINITY;

  get count(): number {
    return this.#count;
  }

  get length(): number {
    return this.#length;
  }

  get last(): number {
    return this.#last;
  }

  /** The latest time of the pages that were added. */
  get timeMs(): number {
    return this.#timeMs;
  }

  /** Whether it would be at most full with this page. */
  hasRoomFor({ bytes }: Page): boolean {
    return this.#length + bytes.length - HEADER_BYTES <= FULL_PAGE_BYTES;
  }

  add(index: number, value: Uint8Array): void {
    const at = this.#grow(VALUE_AT + value.length);
    this.#memory.writeDoubleBE(index, at);
    this.#memory.writeUInt32BE(value.length, at + LENGTH_AT);
    this.#memory.set(value, at + VALUE_AT);
    this.#count += 1;
    this.#last = index;
  }

  addPage({ bytes, count, last, timeMs }: Page): void {
    const at = this.#grow(bytes.length - HEADER_BYTES);
    bytes.copy(this.#memory, at, HEADER_BYTES);
    this.#count += count;
    this.#last = last;
    this.#timeMs = Math.max(this.#timeMs, timeMs);
  }

  /** The page shares the builder's memory. Returns undefined if it has no values. */
  toPage(timeMs: number = this.#timeMs): Page | undefined {
    if (this.#count === 0) return undefined;
    return withHeader(this.#memory.subarray(0, this.#length), timeMs, this.#last, this.#count);
  }

  /** Returns the position of the new bytes. */
  #grow(bytes: number): number {
    const at = this.#length;
    this.#length += bytes;
    if (this.#length > this.#memory.length) {
      const larger = Buffer.allocUnsafe(Math.max(FIRST_CAPACITY, this.#length, 4 * this.#memory.length));
      larger.set(this.#memory);
      this.#memory = larger;
    }
    return at;
  }
}

function withHeader(bytes: Buffer, timeMs: number, last: number, count: number): Page {
  bytes.writeDoubleBE(timeMs, 0);
  bytes.writeDoubleBE(last, LAST_AT);
  bytes.writeUInt32BE(count, COUNT_AT);
  return new Page(bytes);
}
