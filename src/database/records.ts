// A typed machine stores everything as records, and its snapshot is a stream of them. docs/internals/file-formats.md describes the bytes.

import { heldBytesOf } from "../util/bytes.js";
import { runInBackground, type Work, type WorkClock } from "../util/work.js";

/** The key has one character for each byte. The value is text. */
export type StateRecord = readonly [key: string, value: string];

/** The value undefined deletes the record. */
export type RecordChange = readonly [key: string, value: string | undefined];

/** The first character of a record's key. The change history sorts before the ledger, and that before the user's state. */
export const RecordKind = {
  /** The `RequiredProgram`. Only snapshots have it, and it is no part of the state. */
  program: "b",
  changes: "c",
  header: "h",
  idempotencyKey: "i",
  session: "j",
  /** A bucket of idempotency keys whose outcomes are gone. */
  displacedKeys: "k",
  /** Like `idempotencyKey`, but in log order, so that the records of a batch share their pages. */
  orderedOutcome: "l",
  /** A piece of the text of a state in memory. An empty one stands for a step of work that has produced no text. */
  state: "s",
  /** One entry in a table of a durable machine. */
  table: "t",
  /** Which fields of `initial` the log has recorded. */
  initialFields: "u",
  /** The proof that a database has run a command with an idempotency key. */
  receipt: "v",
  /** The indexes and backfills of a database. */
  catalog: "w",
  /** One row in an index of a database. */
  index: "x",
} as const;

export function isLedgerKey(key: string): boolean {
  return key >= RecordKind.header && key < RecordKind.state;
}

const BATCH_WEIGHT = 256 * 1024;
const RECORD_WEIGHT = 128;
const STEP_WEIGHT = 8 * 1024;

/** Each record counts for more than its size, or a batch of tiny ones would block the event loop. */
export function weightOf([key, value]: StateRecord): number {
  return RECORD_WEIGHT + key.length + heldBytesOf(value);
}

/** Reads the records in slices. @param onBatch is called for each full batch, and may throw to cancel */
export async function* inBatches(
  records: Iterable<StateRecord>,
  clock: WorkClock,
  onBatch?: () => void,
): AsyncGenerator<StateRecord[]> {
  const source = records[Symbol.iterator]();
  try {
    for (let isDone = false; !isDone;) {
      const batch: StateRecord[] = [];
      isDone = await runInBackground(takeBatch(source, batch), clock);
      if (!isDone) onBatch?.();
      yield batch;
    }
  } finally {
    source.return?.();
  }
}

/** Returns true if the source has ended. */
function* takeBatch(source: Iterator<StateRecord>, batch: StateRecord[]): Work<boolean> {
  for (let weight = 0, pauseAt = STEP_WEIGHT; weight < BATCH_WEIGHT;) {
    const { done, value: record } = source.next();
    if (done === true) return true;
    batch.push(record);
    weight += weightOf(record);
    if (weight < pauseAt && record[0] !== RecordKind.state) continue;
    pauseAt = weight + STEP_WEIGHT;
    yield;
  }
  return false;
}
