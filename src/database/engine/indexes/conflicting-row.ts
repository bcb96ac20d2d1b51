// Names the other row of a conflict in a unique index. Only operators may learn its key, because it can belong to another tenant.

import { decodeValue } from "../../protocol/values/plain-data.js";
import { keyText } from "../../tables/key-text.js";
import { AFTER_PREFIX, type RecordAccess, tablePrefix } from "../../tables/table.js";
import { decodeKey } from "../../tables/table-keys.js";
import type { Catalog, StoredIndex } from "../catalog.js";
import { encodeFields, rowsInIndex } from "./index-records.js";
import { type Claimant, describeViolation, orderedIndexFor, ownerOf } from "./unique-values.js";

type Records = Pick<RecordAccess, "get" | "range" | "budget"> & { readonly catalog: Catalog };

/** Returns the decoded key of a row that has the values of the refused one. Call it before the writes are rolled back. */
export function conflictingKey(records: Records, { index, rowKey }: Claimant): unknown {
  const values = encodeFields(index, decodeValue(records.get(rowKey) ?? ""));
  for (const key of values === undefined ? [] : rowsWith(records, index, values))
    if (key !== rowKey) return decodeKey(key, tablePrefix(index.table).length);
  return undefined;
}

/** A row that the build has not reached has no claim yet, but the ordered index knows it. */
function* rowsWith(records: Records, violated: StoredIndex, values: string): Generator<string> {
  const owner = ownerOf(records, violated, values);
  if (owner !== undefined) yield owner;
  const ordered = orderedIndexFor(records.catalog, violated);
  if (ordered === undefined) return;
  for (const [key] of rowsInIndex(records, ordered, { start: values, end: values + AFTER_PREFIX }, undefined))
    yield key;
}

export function describeConflict(table: string, index: string, otherKey: unknown): string {
  return (
    describeViolation(table, index) + (otherKey === undefined ? "" : ` (its key is ${keyText(otherKey)})`)
  );
}
