// The work that would hold the main thread for too long, because it waits for the disk or reads a whole state.

import { openForWriting } from "../sql/connect.js";
import { migrateFile } from "../sql/migrations.js";
import { adopt, findDamage } from "../sql/snapshot-files.js";
import { numberOf, SMALLEST_WRITE } from "../sql/tables.js";
import { beginListing, continueListing, endListing } from "./listings.js";

export const TASKS = {
  migrateFile,
  findDamage,
  adopt,
  copyLog,
  restartLog,
  freePages,
  removeLog,
  beginListing,
  continueListing,
  endListing,
};

/** Copies the write-ahead log into the database, as far as the readers allow. Commands may be applied meanwhile. */
function copyLog(file: string): void {
  using db = openForWriting(file);
  db.exec("PRAGMA wal_checkpoint(PASSIVE)");
}

/**
 * Makes a checkpoint, while no command is applied. The next write flushes the log's new header, so it is made here.
 * @param isReused whether the log keeps its space
 */
function restartLog(file: string, mode: "PASSIVE" | "TRUNCATE", isReused: boolean): void {
  using db = openForWriting(file);
  if (!isReused) db.exec("PRAGMA journal_size_limit = 0");
  db.exec(`PRAGMA wal_checkpoint(${mode}); ${SMALLEST_WRITE}`);
}

/** Cuts free pages off the database, and returns how many are left. The file shrinks at the next checkpoint. */
function freePages(file: string, count: number): number {
  using db = openForWriting(file);
  db.exec(`PRAGMA incremental_vacuum(${count})`);
  return numberOf(db, "PRAGMA freelist_count");
}

/** The last connection that closes makes a checkpoint, and removes the write-ahead log. */
function removeLog(file: string): void {
  using db = openForWriting(file);
  db.exec("SELECT * FROM raft_state");
}
