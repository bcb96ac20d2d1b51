// Walks through the steps of a transaction before anything is written, to measure its result and what it reads. Each step sees
// the writes of the earlier ones, as it will when it is executed. Pure.

import type { Work } from "../../../util/work.js";
import { keyLength } from "../kv-key.js";
import { type KeySpan, singleSpan } from "../kv-key-range.js";
import { MAX_CUT_RESULT_BYTES } from "../kv-limits.js";
import type { KeyRecord } from "../kv-record.js";
import { type RangeQuery, readEntries } from "../ranges/kv-range.js";
import type { ScanOptions } from "../tables/kv-reader.js";
import { type Deletion, DeletionBudget, returnedBytes } from "./kv-delete-range.js";
import type { Refusal, ResultLimit, Step } from "./kv-operations.js";
import { hasLongBound, type ReadBudget } from "./kv-read-budget.js";
import { StagedWrites } from "./kv-staged-writes.js";
import type { KvView } from "./kv-view.js";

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
