// Names the other row of a conflict in a unique index. Only operators may learn its key, because it can belong to another tenant.

import { decodeValue } from "../../../protocol/values/plain-data.js";
import { keyText } from "../../tables/key-text.js";
import { AFTER_PREFIX, type RecordAccess, tablePrefix } from "../../tables/table.js";
import { decodeKey } from "../../tables/table-keys.js";
import { type Catalog, hasSameFields, isUnique, type StoredIndex } from "../catalog.js";
import { encodeFields, rowsInIndex } from "./index-records.js";
import { type Claimant, describeViolation, ownerOf } from "./unique-values.js";

type Records = Pick<RecordAccess, "get" | "range" | "budget"> & { readonly catalog: Catalog };

/** Returns the decoded key of a row that has the values of the refused one. Call it before the writes are rolled back. */
export function conflictingKey(records: Records, { index, rowKey }: Claimant): unknown {
  const rowAt = (key: string): unknown => decodeValue(records.get(key) ?? "");
  const row = rowAt(rowKey);
  for (const key of candidates(records, index, row))
    if (key !== rowKey && encodeFields(index, rowAt(key)) === encodeFields(index, row))
      return decodeKey(key, tablePrefix(index.table).length);
  return undefined;
}

/** A row that the build has not reached has no claim yet. The ordered index knows it, or the unique index that this one replaces. */
function* candidates(records: Records, violated: StoredIndex, row: unknown): Generator<string> {
  for (const index of [violated, ...records.catalog.indexes]) {
    const values = index.table === violated.table ? encodeFields(index, row) : undefined;
    if (values === undefined) continue;
    if (isUnique(index)) {
      const owner = ownerOf(records, index, values);
      if (owner !== undefined) yield owner;
    } else if (index.state === "ready" && hasSameFields(index, violated)) {
      const positions = { start: values, end: values + AFTER_PREFIX };
      for (const [key] of rowsInIndex(records, index, positions, undefined)) yield key;
    }
  }
}

export function describeConflict(table: string, index: string, otherKey: unknown): string {
  return (
    describeViolation(table, index) + (otherKey === undefined ? "" : ` (its key is ${keyText(otherKey)})`)
  );
}
