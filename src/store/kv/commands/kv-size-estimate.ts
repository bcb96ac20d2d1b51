// Estimates the result of a transaction from the state before it, as command formats before 7 do. It misses what a transaction
// reads of its own writes, but old entries must be applied with the same outcome. Pure.

import type { KvRecord } from "../../../gen/records/store_pb.js";
import type { Work } from "../../../util/work.js";
import { keyLength } from "../kv-key.js";
import type { KeyRecord } from "../kv-record.js";
import { readRange } from "../ranges/kv-range.js";
import { DeletionBudget, isBounded, returnedBytes, visitDeletion } from "./kv-delete-range.js";
import type { Refusal, ResultLimit, Step } from "./kv-operations.js";
import type { KvView } from "./kv-view.js";

export function* refusalOfEstimate(
  view: KvView,
  steps: readonly Step[],
  limit: ResultLimit,
): Work<Refusal | undefined> {
  const budget = new DeletionBudget(view.limits);
  let bytes = 0;
  const countPrevious = (record: KvRecord | undefined): void => {
    if (limit.countsPrevious === true) bytes += record?.value.length ?? 0;
  };
  const countDeleted = (entry: KeyRecord): void => {
    if (view.limits.countsKeys) countPrevious(entry.record);
    else bytes += returnedBytes(entry);
  };
  for (const step of steps) {
    if (step.kind === "deleteRange" && isBounded(view, step.deletion)) {
      const more = yield* visitDeletion(view, step.deletion, countDeleted, budget);
      if (more) return { problem: "tooManyDeletions" };
    }
    if (limit.beyond === "cut") continue;
    if (step.kind === "put" && step.returnsPrevious) countPrevious(view.reader.get(step.key));
    if (step.kind === "range") {
      const { entries } = yield* readRange(view.reader, {
        ...step.query,
        counts: false,
        maxBytes: limit.maxBytes + 1,
      });
      for (const { key, record } of entries)
        bytes += (step.query.entryBytes ?? 0) + keyLength(key) + record.value.length;
    }
    if (bytes > limit.maxBytes) return { problem: "resultTooLarge" };
  }
  return undefined;
}
