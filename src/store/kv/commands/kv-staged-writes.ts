// Shows the store as a transaction's writes would leave it, without changing it. Its memory follows the size of the request:
// it keeps puts and deleted spans, and no records.

import type { KvRecord } from "../../../gen/records/store_pb.js";
import { type Bounds, binaryString } from "../../../util/rows.js";
import { SortedRows } from "../../../util/sorted-rows.js";
import { binaryKey, keyOfBinary } from "../kv-key.js";
import type { KeySpan } from "../kv-key-range.js";
import { type KeyRecord, recordAfterPut } from "../kv-record.js";
import type { ScanOptions } from "../tables/kv-reader.js";
import { KeyIntervals } from "./key-intervals.js";
import { type Put, writtenBy } from "./kv-operations.js";
import type { KvView } from "./kv-view.js";

export interface StagedEntry extends KeyRecord {
  /** A scan of the store still passes over such an entry, so it has a cost. */
  readonly isDeleted: boolean;
}

interface StagedPut {
  /** In the form of `binaryKey`. */
  readonly key: string;
  readonly put: Put;
}

const PUTS_PER_PAGE = 64;

/** Relies on the validation of transactions: no key is put twice, or after its deletion. */
export class StagedWrites {
  readonly #puts = new SortedRows<StagedPut>();
  readonly #deleted = new KeyIntervals();

  constructor(private readonly view: Pick<KvView, "reader" | "revision">) {}

  put(put: Put): void {
    this.#puts.insert({ key: binaryKey(put.key), put });
  }

  delete(span: KeySpan): void {
    this.#deleted.add(span);
  }

  /** Yields the entries of a span in key order, and undefined wherever the caller may pause. */
  *entries(span: KeySpan, options: ScanOptions = {}): Generator<StagedEntry | undefined> {
    const { reverse = false } = options;
    const puts = this.#putsWithin({
      start: binaryString(span.start),
      end: span.end && binaryString(span.end),
      reverse,
    });
    let next = puts.next().value;
    for (const chunk of this.view.reader.scanBinary(span, options)) {
      for (const { key, record } of chunk) {
        for (; next !== undefined && (reverse ? next.key > key : next.key < key); next = puts.next().value)
          yield this.#entry(next.key, this.#recordOf(next.put, undefined));
        const put = next?.key === key ? next.put : undefined;
        if (put !== undefined) next = puts.next().value;
        yield this.#entry(key, put === undefined ? record : this.#recordOf(put, record));
      }
      yield;
    }
    for (; next !== undefined; next = puts.next().value)
      yield this.#entry(next.key, this.#recordOf(next.put, undefined));
  }

  /** See `KvReader.scan`. */
  *scan(span: KeySpan, options?: ScanOptions): Generator<readonly KeyRecord[]> {
    let chunk: KeyRecord[] = [];
    for (const entry of this.entries(span, options)) {
      if (entry === undefined) {
        yield chunk;
        chunk = [];
      } else if (!entry.isDeleted) chunk.push(entry);
    }
    yield chunk;
  }

  #entry(binary: string, record: KvRecord): StagedEntry {
    return { key: keyOfBinary(binary), record, isDeleted: this.#deleted.has(binary) };
  }

  #recordOf(put: Put, previous: KvRecord | undefined): KvRecord {
    const { value, leaseId } = writtenBy(put, previous);
    return recordAfterPut(previous, value, leaseId, this.view.revision + 1n);
  }

  *#putsWithin(bounds: Bounds): Generator<StagedPut, undefined> {
    for (let rest = bounds; ;) {
      const page = this.#puts.first(rest, PUTS_PER_PAGE);
      yield* page;
      const last = page[PUTS_PER_PAGE - 1];
      if (last === undefined) return;
      rest = rest.reverse === true ? { ...rest, end: last.key } : { ...rest, start: `${last.key}\0` };
    }
  }
}
