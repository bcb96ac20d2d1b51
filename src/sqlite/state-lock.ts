// Restricts the folder of a state to one machine, because a second one would take the first one's unfinished work for that of a crash,
// and remove it. A constructor cannot wait for a `FolderLock`, so the lock is SQLite's, on an empty database.

import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { SQLITE_LOCK_FILE } from "../raft/storage/folder-lock.js";
import { StorageFault } from "../raft/storage/storage-fault.js";
import { hasResultCode } from "./sql/errors.js";
import { asStorageFault } from "./storage-faults.js";

/** The lock lasts until it is disposed of, or the process ends. @throws StorageFault */
export function lockState(dir: string): Disposable {
  const file = join(dir, SQLITE_LOCK_FILE);
  let db: DatabaseSync | undefined;
  try {
    db = new DatabaseSync(file);
    // With a journal in memory, a transaction that never commits writes nothing, so it also works on a full disk.
    db.exec("PRAGMA journal_mode = MEMORY; BEGIN EXCLUSIVE");
    return db;
  } catch (cause) {
    db?.close();
    if (!hasResultCode(cause, "BUSY")) throw asStorageFault(file, cause);
    const remedy =
      "close that machine or stop its node first, or query a backup after `raft-node snapshot extract`";
    throw new StorageFault("locked", {
      file,
      problem: "another SqliteStateMachine has this folder open",
      remedy,
      cause,
    });
  }
}
