// Runs an operator's batch on the leader.

import type { Rejection } from "../../../protocol/command-errors.js";
import type { CommandContext } from "../../definition.js";
import { fingerprintOfInput } from "../../ledger/fingerprint.js";
import { toJsonText } from "../../protocol/values/json-text.js";
import { decodeValue } from "../../protocol/values/plain-data.js";
import { tablePrefix } from "../../tables/table.js";
import { conflictingKey } from "../indexes/conflicting-row.js";
import { nameOfUnique } from "../indexes/declared-indexes.js";
import { describeViolation } from "../indexes/unique-values.js";
import type { Batch, BatchResult, RowWrite } from "../requests/operator-command.js";
import type { Transaction } from "../transaction.js";

/** The details of a rejection are the position of the row that conflicts, or a `BatchConflict` if it violates a unique index. */
export function writeBatch(
  { table, replace, ifAbsent, rows }: Batch,
  transaction: Transaction,
  { index, reject }: CommandContext,
): BatchResult | Rejection {
  const result: BatchResult = { created: 0, replaced: 0, deleted: 0, unchanged: 0, index };
  for (const [position, row] of rows.entries()) {
    const key = tablePrefix(table) + row.key;
    const before = transaction.get(key);
    const effect = ifAbsent === true && before !== undefined ? "unchanged" : effectOf(row, before, replace);
    if (effect === "conflict") return reject(effect, "a row is not as expected", position);
    if (effect !== "unchanged") transaction.set(key, row.value, before, decodeValue(row.value ?? ""));
    result[effect] += 1;
  }
  const violation = transaction.uniqueValues.settle();
  if (violation === undefined) return result;
  const uniqueIndex = nameOfUnique(transaction.schema, violation.index);
  const conflict = rows.findLastIndex(({ key }) => tablePrefix(table) + key === violation.rowKey);
  const other = conflictingKey(transaction, violation);
  const otherKey = other === undefined ? "" : toJsonText(other);
  return reject("alreadyExists", describeViolation(table, uniqueIndex), { conflict, uniqueIndex, otherKey });
}

function effectOf(
  { value, ifValue }: RowWrite,
  before: string | undefined,
  replace: boolean,
): Exclude<keyof BatchResult, "index"> | "conflict" {
  if (ifValue !== undefined && (before === undefined || !isEqual(before, ifValue))) return "conflict";
  if (value === before) return "unchanged";
  if (value === undefined) return "deleted";
  if (before === undefined) return "created";
  if (replace || ifValue !== undefined) return "replaced";
  return isEqual(before, value) ? "unchanged" : "conflict";
}

/** Compares stored values by content. Their texts can differ in the order of fields, and in which objects are shared. */
function isEqual(one: string, other: string): boolean {
  if (one === other) return true;
  const [hash, otherHash] = [one, other].map((text) => fingerprintOfInput("", decodeValue(text)));
  return hash !== undefined && hash === otherHash;
}
