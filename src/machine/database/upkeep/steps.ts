// Runs the upkeep commands on the leader.

import { decodeValue, encodeValue } from "../../../protocol/values/plain-data.js";
import { summaryOf } from "../../../util/visible-text.js";
import { describeThrown } from "../../handlers/handler-failure.js";
import type { StateRecord } from "../../records.js";
import type { Write } from "../../state/undo-log.js";
import { keyText } from "../../tables/key-text.js";
import { tablePrefix } from "../../tables/table.js";
import { decodeKey } from "../../tables/table-keys.js";
import {
  type Declaration,
  findBackfill,
  findIndex,
  isAhead,
  type StoredBackfill,
  type StoredIndex,
} from "../catalog.js";
import { requireNoPromise } from "../handler-rules.js";
import { indexPrefix } from "../index-records.js";
import { cursorOver, runBatch, type UpkeepContext } from "./batch.js";
import type { UpkeepCommand } from "./commands.js";
import { isDeclared } from "./plan.js";

export function runUpkeep({ name, input }: UpkeepCommand, context: UpkeepContext): void {
  if (name === "(declare)") declare(input, context);
  else if (name === "(index)") maintainIndexes(input.members, context);
  else continueBackfill(input.backfill, context);
}

function declare(declaration: Declaration, { transaction }: UpkeepContext): void {
  let { catalog } = transaction;
  for (const { table, fields } of declaration.indexes) {
    if (findIndex(catalog, { table, fields }) !== undefined) continue;
    const cursor = cursorOver(transaction, tablePrefix(table));
    const state = cursor.start < cursor.end ? "building" : "ready";
    const index: StoredIndex = { id: catalog.nextIndexId, table, fields: [...fields], state, cursor };
    catalog = { ...catalog, indexes: [...catalog.indexes, index], nextIndexId: index.id + 1 };
  }
  const others = catalog.declarations.filter(({ member }) => member !== declaration.member);
  const isEmpty = declaration.indexes.length + declaration.backfills.length === 0;
  transaction.catalog = { ...catalog, declarations: isEmpty ? others : [...others, declaration] };
}

function maintainIndexes(members: readonly string[], context: UpkeepContext): void {
  const { transaction } = context;
  const { catalog } = transaction;
  const indexes = catalog.indexes.map(
    (index): StoredIndex =>
      index.state === "removing" || isDeclared(catalog, members, index)
        ? index
        : { ...index, state: "removing", cursor: cursorOver(transaction, indexPrefix(index)) },
  );
  const due =
    indexes.find(({ state }) => state === "building") ?? indexes.find(({ state }) => state === "removing");
  transaction.catalog = {
    ...catalog,
    declarations: catalog.declarations.filter(({ member }) => members.includes(member)),
    indexes: indexes.flatMap((index) => (index === due ? (continueIndex(index, context) ?? []) : index)),
  };
}

/** Returns undefined once the index is removed. */
function continueIndex(index: StoredIndex, context: UpkeepContext): StoredIndex | undefined {
  const { transaction, logger } = context;
  const isBuilding = index.state === "building";
  const { cursor, isLast, failure } = runBatch(context, index.cursor, ([key, text]) => {
    if (!isBuilding) return transaction.write(key, undefined, text);
    const record = transaction.newIndexRecord(index, key, decodeValue(text));
    if (record !== undefined) transaction.write(record[0], record[1], transaction.get(record[0]));
  });
  if (failure !== undefined) throw failure.thrown;
  if (!isLast) return { ...index, cursor };
  const { table, fields } = index;
  logger.info(
    { table, fields, rows: cursor.rows },
    isBuilding ? "an index was built" : "an index was removed",
  );
  return isBuilding ? { ...index, state: "ready", cursor } : undefined;
}

function continueBackfill(name: string, context: UpkeepContext): void {
  const { transaction, tables, database, logger, now, index } = context;
  const backfill = database.schema.backfills.get(name);
  const stored = findBackfill(transaction.catalog, name);
  // Since the command was sent, the backfill may have ended, or a node whose release lacks it may have become the leader.
  if (backfill === undefined || stored?.isComplete === true) return;
  const { table } = backfill;
  const prefix = tablePrefix(table);
  const from = stored?.table === table ? stored.cursor : cursorOver(transaction, prefix);
  const { cursor, isLast, failure } = runBatch(context, from, ([key, text]) => {
    const row = [decodeKey(key, prefix.length), decodeValue(text)];
    const { savepoint } = transaction;
    const result = database.slowHandlers.time(
      { kind: "backfill", name, describeRow: () => keyText(decodeKey(key, prefix.length)) },
      () => transaction.run(() => backfill.apply(tables, row, { now, index })),
    );
    requireNoPromise(result);
    // Booleans and falsy values are accepted, because `=> table.delete(key)` and `=> condition && table.put(key, row)` return them.
    if (result && result !== true)
      throw new TypeError("apply returned a value, which has no effect: put the row instead");
    const writes = transaction.writesSince(savepoint);
    if (hasLostChange(row[1], [key, text], writes))
      transaction.warnOnce(
        { backfill: name, table, row: keyText(decodeKey(key, prefix.length)) },
        `the backfill ${name} has changed its row without put, which has no effect: put the row, and deploy the backfill under a new name`,
      );
    const ahead = writes.filter((write) => write.key > key && isAhead(from, write.key));
    const created = ahead.length > 0 ? createdKeyIn(ahead) : undefined;
    if (created !== undefined)
      throw new RangeError(
        `apply has created the row ${keyText(decodeKey(created, prefix.length))}, which it would then visit too: put new keys into another table`,
      );
  });
  let progress: StoredBackfill = { name, table, isComplete: isLast, cursor };
  if (isLast) logger.info({ backfill: name, rows: cursor.rows }, "a backfill is complete");
  if (failure !== undefined) {
    const row = keyText(decodeKey(failure.key, prefix.length));
    progress = { ...progress, failure: { row, error: summaryOf(describeThrown(failure.thrown)) } };
    logger.error(
      { backfill: name, table, row, error: failure.thrown },
      "a backfill threw, and is paused in front of the row: correct the row, or deploy a corrected release",
    );
  }
  const { catalog } = transaction;
  transaction.catalog = {
    ...catalog,
    backfills: [...catalog.backfills.filter((other) => other.name !== name), progress],
  };
}

/** Whether the value differs from its record, and was stored neither there nor elsewhere. */
function hasLostChange(value: unknown, [key, text]: StateRecord, writes: readonly Write[]): boolean {
  if (writes.some((write) => write.key === key)) return false;
  try {
    const current = encodeValue(value);
    return current !== text && !writes.some((write) => write.value === current);
  } catch {
    // The value could be encoded when it was read, so `apply` has changed it.
    return true;
  }
}

/** Returns a key that has a record after the writes, but had none before them. */
function createdKeyIn(writes: readonly Write[]): string | undefined {
  const first = new Map<string, Write>();
  for (const write of writes) if (!first.has(write.key)) first.set(write.key, write);
  const last = new Map(writes.map(({ key, value }) => [key, value]));
  return [...first.values()].find(({ key, before }) => before === undefined && last.get(key) !== undefined)
    ?.key;
}
