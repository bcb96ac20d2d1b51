// Walks through the steps of a transaction before anything is written, to measure its result and what it reads. Each step sees
// the writes of the earlier ones, as it will when it is executed. Pure.

import type { KvRecord } from "../../../gen/records/store_pb.js";
import { type Bounds, binaryString } from "../../../util/rows.js";
import { SortedRows } from "../../../util/sorted-rows.js";
import type { Work } from "../../../util/work.js";
import { binaryKey, keyLength, keyOfBinary } from "../kv-key.js";
import { type KeySpan, singleSpan } from "../kv-key-range.js";
import { MAX_CUT_RESULT_BYTES } from "../kv-limits.js";
import { type KeyRecord, recordAfterPut } from "../kv-record.js";
import { type RangeQuery, readEntries } from "../ranges/kv-range.js";
import type { ScanOptions } from "../tables/kv-reader.js";
import { KeyIntervals } from "./key-intervals.js";
import { type Deletion, DeletionBudget, returnedBytes } from "./kv-delete-range.js";
import { type Put, type Refusal, type ResultLimit, type Step, writtenBy } from "./kv-operations.js";
import { hasLongBound, type ReadBudget } from "./kv-read-budget.js";
import type { KvView } from "./kv-view.js";

const PUTS_PER_PAGE = 64;

/** Writes are not measured: a transaction changes each key at most twice. @throws ReadBudgetExceeded */
export function* refusalOfDryRun(
  view: KvView,
  steps: readonly Step[],
  limit: ResultLimit,
  budget: ReadBudget,
): Work<Refusal | undefined> {
  const reading = steps.slice(0, steps.findLastIndex(readsRecords) + 1);
  return reading.length === 0 ? undefined : yield* new DryRun(view, limit, budget).run(reading);
}

function readsRecords(step: Step): boolean {
  if (step.kind === "put") return step.returnsPrevious;
  return step.kind === "deleteRange"
    ? step.deletion.returnsPrevious || hasLongBound(step.deletion.span)
    : step.kind !== "delete";
}

class DryRun {
  readonly #writes: StagedWrites;
  readonly #deletions: DeletionBudget;
  readonly #maxBytes: number;
  /** The size of the result so far. */
  #bytes = 0;
  /** The size at which the execution will cut the next range. */
  #cutAtBytes: number;

  constructor(
    view: KvView,
    { maxBytes, beyond }: ResultLimit,
    private readonly budget: ReadBudget,
  ) {
    this.#writes = new StagedWrites(view);
    this.#deletions = new DeletionBudget(view.limits);
    this.#maxBytes = beyond === "cut" ? MAX_CUT_RESULT_BYTES : maxBytes;
    this.#cutAtBytes = beyond === "cut" ? maxBytes : Number.POSITIVE_INFINITY;
  }

  *run(steps: readonly Step[]): Work<Refusal | undefined> {
    for (const step of steps) {
      if (step.kind === "range") yield* this.#range(step.query);
      else if (step.kind === "get") yield* this.#get(step.key);
      else if (step.kind === "delete") this.#writes.delete(singleSpan(step.key));
      else if (step.kind === "put") {
        if (step.returnsPrevious) yield* this.#get(step.key);
        this.#writes.put(step);
      } else if (!(yield* this.#deleteRange(step.deletion))) return { problem: "tooManyDeletions" };
      if (this.#bytes > this.#maxBytes) return { problem: "resultTooLarge" };
      yield;
    }
    return undefined;
  }

  *#get(key: string): Work<void> {
    const span = singleSpan(key);
    this.budget.begin(span);
    yield* this.#visit(span, {}, ({ record }) => {
      this.#bytes += record.value.length;
      this.#cutAtBytes -= record.value.length;
      return true;
    });
  }

  /** Returns whether the entries that it returns are within the limit for deletions. */
  *#deleteRange(deletion: Deletion): Work<boolean> {
    let fits = true;
    this.budget.begin(deletion.span);
    if (deletion.returnsPrevious) {
      yield* this.#visit(deletion.span, {}, (entry) => {
        this.#bytes += returnedBytes(entry);
        this.#cutAtBytes -= entry.record.value.length;
        fits = this.#deletions.take(entry, deletion);
        return fits;
      });
    }
    this.#writes.delete(deletion.span);
    return fits;
  }

  *#range(given: RangeQuery): Work<void> {
    const query = { ...given, maxBytes: Math.min(this.#cutAtBytes, this.#maxBytes + 1) };
    const { span, limit, sortBy, sortValueBytes } = query;
    // A sort by value may scan its span many times.
    this.budget.begin(span, sortValueBytes === undefined);
    // Only intervals are counted from an index.
    const countsOneKey = limit === 0 && span.key !== undefined;
    const isSorted = limit > 0 && sortBy !== undefined;
    if (isSorted || countsOneKey) yield* this.#visit(span, {}, () => true);
    if (isSorted) {
      for (const entry of (yield* readEntries(this.#writes, query)).entries) this.#return(entry, query);
    } else if (limit > 0) yield* this.#rangeByKey(query);
  }

  /** Like `readRange`, it goes on to the first match beyond the result, which shows that there are more. */
  *#rangeByKey(query: RangeQuery): Work<void> {
    const { span, limit, maxBytes, filter, descending } = query;
    let count = 0;
    let bytes = 0;
    yield* this.#visit(span, { reverse: descending, expected: limit + 1 }, (entry) => {
      if (filter?.(entry.record) === false) return true;
      if (count >= limit || bytes >= maxBytes) return false;
      count += 1;
      bytes += this.#return(entry, query);
      return true;
    });
  }

  /** Adds an entry of a range to the result. Returns its size as `readRange` counts it. */
  #return({ key, record }: KeyRecord, { entryBytes = 0, keysOnly }: RangeQuery): number {
    const bytes = entryBytes + (keysOnly ? 0 : record.value.length);
    this.#bytes += bytes + keyLength(key);
    this.#cutAtBytes -= bytes + key.length;
    return bytes + key.length;
  }

  /** Charges for the entries of a span, one by one, until `visit` returns false. */
  *#visit(span: KeySpan, options: ScanOptions, visit: (entry: KeyRecord) => boolean): Work<void> {
    for (const entry of this.#writes.entries(span, options)) {
      if (entry === undefined) {
        yield;
        continue;
      }
      this.budget.charge(entry);
      if (!entry.isDeleted && !visit(entry)) return;
    }
  }
}

interface StagedEntry extends KeyRecord {
  /** A scan of the store still passes over such an entry, so it has a cost. */
  readonly isDeleted: boolean;
}

interface StagedPut {
  /** In the form of `binaryKey`. */
  readonly key: string;
  readonly put: Put;
}

/**
 * Shows the store as a transaction's writes would leave it, without changing it. Its memory follows the size of the request: it keeps
 * puts and deleted spans, and no records. Relies on the validation of transactions: no key is put twice, or after its deletion.
 */
class StagedWrites {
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
