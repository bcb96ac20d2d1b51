// A pass over many records runs in batches, each of which is one log entry.

import { isStateFailure } from "../../../raft/runtime/health/state-failure.js";
import type { AppendPosition } from "../../../raft/runtime/ports/state-machine.js";
import { Lane, type WorkClock } from "../../../util/lane.js";
import type { Logger } from "../../../util/logger.js";
import { sizeOfChange } from "../../ledger/writes-entry.js";
import type { StateRecord } from "../../records.js";
import { AFTER_PREFIX } from "../../tables/table.js";
import type { Cursor } from "../catalog.js";
import type { Database } from "../database.js";
import { addsData, DatabaseFull } from "../full-disk.js";
import type { Transaction } from "../transaction.js";

/** Batches are small, because commands wait behind them, on the leader and on the way to the followers. */
export const MAX_BATCH_BYTES = 128 * 1024;
export const MAX_BATCH_ROWS = 2_000;
/** Few records are read at a time, because the next batch has to read those again that this one did not visit. */
const PAGE_RECORDS = 64;
/** The part of an entry that is left for the catalog, or for the result of a command. */
const RESERVED_BYTES = 64 * 1024;

/** What the upkeep of one entry works with. */
export interface UpkeepContext extends AppendPosition {
  readonly transaction: Transaction;
  /** The first argument of a handler. */
  readonly tables: unknown;
  readonly database: Pick<Database, "schema" | "allowsIndexOptions" | "slowHandlers">;
  readonly clock: WorkClock;
  readonly logger: Logger;
  readonly now: number;
}

export interface Batch {
  readonly cursor: Cursor;
  readonly isLast: boolean;
  /** The record in front of which the batch has stopped, and what its visit has thrown. */
  readonly failure?: { readonly key: string; readonly thrown: unknown };
}

/** Covers the records with this prefix that exist now. Leaving out later keys lets a pass end while the table grows. */
export function cursorOver(transaction: Transaction, prefix: string, end = prefix + AFTER_PREFIX): Cursor {
  const [last] = transaction.range({ start: prefix, end, reverse: true });
  return { start: prefix, end: last === undefined ? prefix : `${last[0]}\0`, rows: 0 };
}

/** Returns how many of the free bytes of an entry batches may fill. */
export function roomForBatches(freeBytes: number): number {
  return freeBytes - Math.min(RESERVED_BYTES, freeBytes / 2);
}

/** Visits the next records. Each visit is atomic. */
export function runBatch(
  { transaction, clock, maxBytes, mustNotGrow }: UpkeepContext,
  cursor: Cursor,
  visit: (record: StateRecord) => void,
): Batch {
  const room = roomForBatches(maxBytes);
  const isOver = Lane.of(clock, "background").slice();
  let rows = 0;
  let bytes = 0;
  const stopAt = (start: string): Batch => ({
    cursor: { ...cursor, start, rows: cursor.rows + rows },
    isLast: false,
  });
  for (const record of transaction.range(cursor, PAGE_RECORDS)) {
    const [key] = record;
    const isFull = rows >= MAX_BATCH_ROWS || bytes >= MAX_BATCH_BYTES || isOver();
    if (rows > 0 && isFull) return stopAt(key);
    const { savepoint } = transaction;
    try {
      visit(record);
      for (const write of transaction.writesSince(savepoint)) bytes += sizeOfChange(write.key, write.value);
      if (bytes > room && rows === 0)
        throw new RangeError(
          `the writes for this row have ${bytes} bytes, but an entry has room for ${room}`,
        );
    } catch (thrown) {
      if (isStateFailure(thrown)) throw thrown;
      transaction.rollBack(savepoint);
      return { ...stopAt(key), failure: { key, thrown } };
    }
    // The evaluator would refuse the entry too, but only after the pass has logged that it is complete.
    if (mustNotGrow && transaction.writesSince(savepoint).some((write) => addsData([write.key, write.value])))
      throw new DatabaseFull();
    if (bytes > room) {
      transaction.rollBack(savepoint);
      return stopAt(key);
    }
    rows += 1;
  }
  return { ...stopAt(cursor.end), isLast: true };
}
