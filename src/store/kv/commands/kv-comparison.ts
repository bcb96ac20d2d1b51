// The comparisons of a transaction. Pure.

import type { KvRecord } from "../../../gen/records/store_pb.js";
import type { Work } from "../../../util/work.js";
import type { KeySpan } from "../kv-key-range.js";
import type { KvReader } from "../tables/kv-reader.js";
import type { ReadBudget } from "./kv-read-budget.js";
import { compareModRevision } from "./kv-restores.js";

export type Relation = "equal" | "notEqual" | "less" | "greater";

/** A missing key has 0 in all numeric fields, and fails every comparison of its value. */
export type Operand =
  | { readonly field: "value"; readonly value: Uint8Array }
  | { readonly field: "version" | "createRevision" | "modRevision" | "lease"; readonly value: bigint };

export interface KeyComparison {
  /** The comparison must hold for every key in the span. An empty span compares like a missing key. */
  readonly span: KeySpan;
  readonly relation: Relation;
  readonly operand: Operand;
}

export interface ComparedStore {
  readonly reader: KvReader;
  /** The revisions that restores and recoveries have skipped. */
  readonly restoredRevisions: readonly bigint[];
}

/** A transaction has few comparisons, so only those that read this much are worth a pause. */
const LARGE_VALUE_BYTES = 16 * 1024;

/** @throws ReadBudgetExceeded */
export function* allHold(
  { reader, restoredRevisions }: ComparedStore,
  comparisons: readonly KeyComparison[],
  budget?: ReadBudget,
): Work<boolean> {
  for (const comparison of comparisons) {
    budget?.begin(comparison.span);
    const { key } = comparison.span;
    if (key !== undefined) {
      const record = reader.get(key);
      if (record !== undefined) budget?.charge({ key, record });
      if (!holds(comparison, record, restoredRevisions)) return false;
      if (record !== undefined && record.value.length > LARGE_VALUE_BYTES) yield;
      continue;
    }
    let isEmpty = true;
    for (const chunk of reader.scan(comparison.span)) {
      isEmpty &&= chunk.length === 0;
      for (const entry of chunk) {
        budget?.charge(entry);
        if (!holds(comparison, entry.record, restoredRevisions)) return false;
      }
      yield;
    }
    if (isEmpty && !holds(comparison, undefined, restoredRevisions)) return false;
  }
  return true;
}

export function holds(
  { relation, operand }: KeyComparison,
  record: KvRecord | undefined,
  restored: readonly bigint[],
): boolean {
  switch (operand.field) {
    case "value":
      return record !== undefined && relates(relation, Buffer.compare(record.value, operand.value));
    case "modRevision":
      return relates(relation, compareModRevision(record?.modRevision ?? 0n, operand.value, restored));
    case "lease":
      return relates(relation, BigInt.asIntN(64, record?.leaseId ?? 0n) - operand.value);
    case "version":
    case "createRevision":
      return relates(relation, (record?.[operand.field] ?? 0n) - operand.value);
  }
}

function relates(relation: Relation, difference: number | bigint): boolean {
  switch (relation) {
    case "equal":
      return Number(difference) === 0;
    case "notEqual":
      return Number(difference) !== 0;
    case "less":
      return difference < 0;
    case "greater":
      return difference > 0;
  }
}
