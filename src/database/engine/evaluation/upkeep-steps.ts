// Runs the upkeep commands on the leader.

import { isDeepStrictEqual } from "node:util";
import { summaryOf } from "../../../util/visible-text.js";
import { describeThrown } from "../../handlers/handler-failure.js";
import { contentsOf, isObject, kindOf } from "../../protocol/values/object-kinds.js";
import { decodeValue, encodeValue } from "../../protocol/values/plain-data.js";
import type { StateRecord } from "../../records.js";
import type { Write } from "../../state/undo-log.js";
import { rowName } from "../../tables/key-text.js";
import { AFTER_PREFIX, tablePrefix } from "../../tables/table.js";
import { decodeKey } from "../../tables/table-keys.js";
import {
  type Catalog,
  type Cursor,
  type Declaration,
  findBackfill,
  findIndex,
  hasOptions,
  type IndexSpec,
  isAhead,
  isSameIndex,
  isUnique,
  labelOf,
  type StoredBackfill,
  type StoredIndex,
} from "../catalog.js";
import { conflictingKey, describeConflict } from "../indexes/conflicting-row.js";
import { gaplessSpecsOf, nameOfUnique } from "../indexes/declared-indexes.js";
import { gapPrefix } from "../indexes/index-gaps.js";
import { encodeFields, indexPrefix } from "../indexes/index-records.js";
import type { Receipts } from "../receipts.js";
import { cursorOver, runBatch, type UpkeepContext } from "../upkeep/batch.js";
import type { UpkeepCommand } from "../upkeep/commands.js";
import { dueIndex, isDeclared, missingIndexes, needsGapSearch, wantsGaps } from "../upkeep/plan.js";
import { requireNoPromise } from "./handler-rules.js";

export function runUpkeep({ name, input }: UpkeepCommand, context: UpkeepContext, receipts: Receipts): void {
  const { transaction, term } = context;
  if (name === "(declare)") declare(input, context);
  else if (name === "(index)") maintainIndexes(input.members, context);
  else if (name === "(backfill)") continueBackfill(input.backfill, context);
  else if (name === "(receipts)") removeExpired(receipts, context);
  else if (input.term === term) transaction.catalog = { ...transaction.catalog, leaseTtls: input.ttls };
}

function removeExpired({ expired }: Receipts, context: UpkeepContext): void {
  runBatch(context, { ...expired, rows: 0 }, ([key, text]) =>
    context.transaction.write(key, undefined, text),
  );
}

/** Creates those of the indexes that do not exist, and that the format allows. On an empty table, they are ready at once. */
export function createIndexes(
  specs: readonly IndexSpec[],
  { transaction, database }: Pick<UpkeepContext, "transaction" | "database">,
): void {
  for (const spec of specs) {
    const { catalog } = transaction;
    if (findIndex(catalog, spec) !== undefined || (hasOptions(spec) && !database.allowsIndexOptions))
      continue;
    const cursor = cursorOver(transaction, tablePrefix(spec.table));
    const state = cursor.start < cursor.end ? "building" : "ready";
    const isGapless =
      wantsGaps(catalog, spec) || gaplessSpecsOf(transaction.schema).some((own) => isSameIndex(own, spec));
    const gaps = isGapless ? { hasFound: false } : undefined;
    const index: StoredIndex = {
      id: catalog.nextIndexId,
      ...spec,
      fields: [...spec.fields],
      state,
      cursor,
      gaps,
    };
    transaction.catalog = { ...catalog, indexes: [...catalog.indexes, index], nextIndexId: index.id + 1 };
  }
}

function declare(declaration: Declaration, context: UpkeepContext): void {
  const { transaction } = context;
  const { catalog } = transaction;
  const others = catalog.declarations.filter(({ member }) => member !== declaration.member);
  const isEmpty = declaration.indexes.length + declaration.backfills.length === 0;
  transaction.catalog = withDeclarations(catalog, isEmpty ? others : [...others, declaration]);
  createIndexes(declaration.indexes, context);
}

/** A member with 0.14.0 may have led, and recorded no gaps. So when its declaration goes, the gaps must be searched again. */
function withDeclarations(catalog: Catalog, declarations: readonly Declaration[]): Catalog {
  const isOutdated = catalog.declarations.some(
    (each) => each.gapless === undefined && !declarations.includes(each),
  );
  const indexes = isOutdated
    ? catalog.indexes.map((index) => ({ ...index, gaps: undefined }))
    : catalog.indexes;
  return { ...catalog, declarations, indexes };
}

function maintainIndexes(members: readonly string[], context: UpkeepContext): void {
  const { transaction } = context;
  createIndexes(missingIndexes(transaction.catalog, members), context);
  const declarations = transaction.catalog.declarations.filter(({ member }) => members.includes(member));
  const catalog = withDeclarations(transaction.catalog, declarations);
  const indexes = catalog.indexes.map((index): StoredIndex => {
    if (index.state !== "removing" && !isDeclared(catalog, members, index)) {
      const cursor = cursorOver(transaction, indexPrefix(index), gapPrefix(index) + AFTER_PREFIX);
      return { ...index, state: "removing", cursor, conflict: undefined };
    }
    if (!needsGapSearch(catalog, index)) return index;
    return { ...index, gaps: { cursor: cursorOver(transaction, tablePrefix(index.table)), hasFound: false } };
  });
  const due = dueIndex(indexes);
  const search = due?.state === "ready" ? due.gaps?.cursor : undefined;
  const advanced =
    search === undefined
      ? indexes.flatMap((index) => (index === due ? (continueIndex(index, context) ?? []) : index))
      : searchGaps(indexes, search, context);
  // The batch has noted its first gap in the catalog, which is replaced here.
  const withFinding = (index: StoredIndex): StoredIndex =>
    index.gaps !== undefined && transaction.hasFoundGap(index)
      ? { ...index, gaps: { ...index.gaps, hasFound: true } }
      : index;
  transaction.catalog = { ...catalog, indexes: advanced.map(withFinding) };
}

/** Records the gaps of indexes that were built without them. Readers wait, so the indexes of a table share one pass. */
function searchGaps(indexes: readonly StoredIndex[], from: Cursor, context: UpkeepContext): StoredIndex[] {
  const { transaction } = context;
  const searched = indexes.filter(
    ({ state, gaps }) => state === "ready" && isDeepStrictEqual(gaps?.cursor, from),
  );
  const { cursor, isLast, failure } = runBatch(context, from, ([key, text]) => {
    const row = decodeValue(text);
    for (const index of searched) {
      const record = transaction.newGapRecord(index, key, row);
      if (record !== undefined) transaction.write(record[0], record[1], transaction.get(record[0]));
    }
  });
  if (failure !== undefined) throw failure.thrown;
  const gaps = { cursor: isLast ? undefined : cursor, hasFound: false };
  return indexes.map((index) => (searched.includes(index) ? { ...index, gaps } : index));
}

/** Returns undefined once the index is removed. */
function continueIndex(index: StoredIndex, context: UpkeepContext): StoredIndex | undefined {
  const { transaction, logger } = context;
  const isBuilding = index.state === "building";
  const { cursor, isLast, failure } = runBatch(context, index.cursor, ([key, text]) => {
    if (!isBuilding) return transaction.write(key, undefined, text);
    if (isUnique(index)) return claimRow(index, [key, text], context);
    const record = transaction.newIndexRecord(index, key, decodeValue(text));
    if (record !== undefined) transaction.write(record[0], record[1], transaction.get(record[0]));
  });
  if (failure?.thrown instanceof ValuesTaken) {
    const conflict = [failure.thrown.owner, failure.key] as const;
    logger.warn(
      { index: labelOf(index), rows: conflict.map((key) => rowName(index.table, key)), needsAction: true },
      "two rows have the same values, so the build of a unique index is paused: change or delete one of them",
    );
    return { ...index, cursor, conflict };
  }
  if (failure !== undefined) throw failure.thrown;
  if (!isLast) return { ...index, cursor };
  const { table, fields } = index;
  logger.info(
    { table, fields, index: labelOf(index), rows: cursor.rows },
    isBuilding ? "an index was built" : "an index was removed",
  );
  return isBuilding ? { ...index, state: "ready", cursor } : undefined;
}

/** Ends a batch in front of a row whose values another row has claimed. */
class ValuesTaken extends Error {
  constructor(readonly owner: string) {
    super("another row has the same values");
  }
}

function claimRow(index: StoredIndex, [key, text]: StateRecord, { transaction }: UpkeepContext): void {
  const values = encodeFields(index, decodeValue(text));
  const owner = values === undefined ? key : transaction.uniqueValues.claim(index, key, values);
  if (owner !== key) throw new ValuesTaken(owner);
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
      { kind: "backfill", name, describeRow: () => rowName(table, key) },
      () => transaction.run(() => backfill.apply(tables, row, { now, index })),
    );
    requireNoPromise(result);
    // Booleans and falsy values are accepted, because `=> table.delete(key)` and `=> condition && table.put(key, row)` return them.
    if (result && result !== true)
      throw new TypeError("apply returned a value, which has no effect: put the row instead");
    const violation = transaction.uniqueValues.settle();
    if (violation !== undefined) {
      const unique = nameOfUnique(database.schema, violation.index);
      throw new Error(
        describeConflict(violation.index.table, unique, conflictingKey(transaction, violation)),
      );
    }
    const writes = transaction.writesSince(savepoint);
    // A backfill that writes other rows may use its own as scratch space.
    if (writes.length === 0 && isChanged(row[1], text))
      throw new TypeError(
        "apply has changed its row without put, which has no effect: put the row, or change a copy of it",
      );
    const ahead = writes.filter((write) => write.key > key && isAhead(from, write.key));
    const created = ahead.length > 0 ? createdKeyIn(ahead) : undefined;
    if (created !== undefined)
      throw new RangeError(
        `apply has created the row ${rowName(table, created)}, which it would then visit too: put new keys into another table`,
      );
  });
  let progress: StoredBackfill = { name, table, isComplete: isLast, cursor };
  if (isLast) logger.info({ backfill: name, rows: cursor.rows }, "a backfill is complete");
  if (failure !== undefined) {
    const row = rowName(table, failure.key);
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

/** Returns a key that has a record after the writes, but had none before them. */
function createdKeyIn(writes: readonly Write[]): string | undefined {
  const first = new Map<string, Write>();
  for (const write of writes) if (!first.has(write.key)) first.set(write.key, write);
  const last = new Map(writes.map(({ key, value }) => [key, value]));
  return first.values().find(({ key, before }) => before === undefined && last.get(key) !== undefined)?.key;
}

/**
 * Whether a backfill has changed the value that it was given, which has no effect without `put`. The order of arrays is ignored, because
 * code also calls `sort` only to read.
 */
function isChanged(value: unknown, stored: string): boolean {
  try {
    return encodeValue(value) !== stored && withSortedArrays(value) !== withSortedArrays(decodeValue(stored));
  } catch {
    // The value could be encoded when it was read. A circular one gets here only if its text differs.
    return true;
  }
}

function withSortedArrays(value: unknown): string {
  if (!isObject(value)) return encodeValue(value);
  const kind = kindOf(value);
  if (kind === "date" || kind === "bytes") return encodeValue(value);
  const contents = contentsOf(value, kind).map(withSortedArrays);
  return `${kind}(${kind === "array" ? contents.sort() : contents})`;
}
