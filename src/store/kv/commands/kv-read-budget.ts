// Limits how much one transaction reads while it is applied. The cost depends only on the records that the transaction must
// examine, and not on how a node stores or scans them, so every node stops at the same point.

import { binaryKey } from "../kv-key.js";
import type { KeySpan } from "../kv-key-range.js";
import type { KeyRecord } from "../kv-record.js";
import { isLong } from "../tables/stored-keys.js";

/** The cost of examining a record, in addition to the lengths of its key and value. */
const RECORD_BYTES = 256;
/** The additional cost of a scan among long keys, which reads all those with the same beginning in order to sort them. */
const LONG_KEYS_BYTES = 8 * 1024 * 1024;

/** Thrown before the transaction has changed anything. */
export class ReadBudgetExceeded extends Error {}

export function tooManyReads(maxBytes: number): string {
  return `the transaction reads more than ${maxBytes.toLocaleString("en")} bytes besides its largest range: use fewer or narrower ranges and comparisons`;
}

/** The most expensive read is free, so that a transaction can always scan the store once, as a deletion can. */
export class ReadBudget {
  #total = 0;
  #current = 0;
  #largest = 0;
  #mayBeFree = true;
  /** Whether the current read is a scan that has not met a long key yet. */
  #isPlainScan = false;

  constructor(private readonly maxBytes: number) {}

  /** Begins the next comparison or operation. @throws ReadBudgetExceeded */
  begin(span: KeySpan, mayBeFree = true): void {
    this.#current = 0;
    this.#mayBeFree = mayBeFree;
    this.#isPlainScan = span.key === undefined;
    if (hasLongBound(span)) this.#chargeLongKeys();
  }

  /** @throws ReadBudgetExceeded */
  charge({ key, record }: KeyRecord): void {
    const bytes = RECORD_BYTES + key.length + record.value.length;
    this.#current += bytes;
    if (this.#mayBeFree && this.#current > this.#largest) this.#largest = this.#current;
    this.#spend(bytes);
    if (this.#isPlainScan && isLong(binaryKey(key))) this.#chargeLongKeys();
  }

  #chargeLongKeys(): void {
    this.#isPlainScan = false;
    this.#spend(LONG_KEYS_BYTES);
  }

  #spend(bytes: number): void {
    this.#total += bytes;
    if (this.#total - this.#largest > this.maxBytes) throw new ReadBudgetExceeded();
  }
}

export function hasLongBound(span: KeySpan): boolean {
  return span.key === undefined && (isLong(span.start) || isLong(span.end ?? ""));
}
