// Opens connections to a state's file, with the settings that all of them must share.

import { DatabaseSync } from "node:sqlite";

/** Our own connections take turns, so only another program, such as `sqlite3`, can make one wait. */
const LOCK_TIMEOUT_MS = 1_000;
/** The write-ahead log is cut to this size when it starts anew. */
const MAX_IDLE_LOG_BYTES = 32 * 1024 * 1024;

/** Its commits neither flush nor make checkpoints. If it is the last one that closes, it makes a checkpoint then. */
export function openForWriting(file: string): DatabaseSync {
  const db = new DatabaseSync(file, { timeout: LOCK_TIMEOUT_MS });
  try {
    db.exec(
      `PRAGMA synchronous = NORMAL; PRAGMA wal_autocheckpoint = 0; PRAGMA journal_size_limit = ${MAX_IDLE_LOG_BYTES}`,
    );
    return db;
  } catch (error) {
    db.close();
    throw error;
  }
}

export function openForReading(file: string): DatabaseSync {
  return new DatabaseSync(file, { readOnly: true, timeout: LOCK_TIMEOUT_MS });
}

/** Keeps a connection at the present state, until it ends the transaction or closes. */
export function pin(db: DatabaseSync): void {
  db.exec("BEGIN; SELECT * FROM raft_state");
}
