// Judges the file of a snapshot, and turns a received one into a state.

import { createReadStream } from "node:fs";
import { DatabaseSync } from "node:sqlite";
import { text } from "node:stream/consumers";
import { messageOf } from "../../util/thrown.js";
import { hasResultCode, isDamage } from "./errors.js";
import { convertJsonBackup, JSON_BACKUP_START } from "./json-backup.js";
import { type Migration, requireSameMigrations } from "./migrations.js";
import { APPLICATION_ID, numberOf } from "./tables.js";

const SQLITE_START = "SQLite format 3\0";
const FOREIGN =
  "the snapshot is not one of a SqliteStateMachine, so it cannot be restored: start the program that has written it, " +
  "and move the data as docs/library/state-machine.md describes";

export interface Adoption {
  /** The file with the snapshot's body. */
  readonly received: string;
  /** A path for the new file, in case the body must be converted. */
  readonly spare: string;
  readonly index: bigint;
  readonly migrations: readonly Migration[];
}

/** Describes the first damage in the structure of a file. One that is no database is not damaged, and `adopt` judges it. */
export async function findDamage(file: string): Promise<string | undefined> {
  if ((await headOf(file)) !== SQLITE_START) return undefined;
  try {
    using db = new DatabaseSync(file);
    // A CHECK that reads the time may have stopped holding.
    db.exec("PRAGMA synchronous = OFF; PRAGMA ignore_check_constraints = ON");
    const finding = checkIntegrity(db);
    return finding === "ok" ? undefined : finding.replaceAll("\n", " ");
  } catch (error) {
    if (isDamage(error)) return messageOf(error);
    throw error;
  }
}

/**
 * Returns the path of a closed file that has the snapshot's state at `index`. It is not flushed.
 * @throws if another program has written the snapshot
 */
export async function adopt({ received, spare, index, migrations }: Adoption): Promise<string> {
  const head = await headOf(received);
  const file = head.startsWith(JSON_BACKUP_START) ? spare : received;
  if (file === spare) await convertJsonBackup(received, spare, migrations);
  else if (head !== SQLITE_START) throw new Error(FOREIGN);
  try {
    using db = new DatabaseSync(file);
    if (numberOf(db, "PRAGMA application_id") !== APPLICATION_ID) throw new Error(FOREIGN);
    requireSameMigrations(db, migrations);
    db.exec("PRAGMA synchronous = OFF; PRAGMA journal_mode = WAL");
    db.prepare("UPDATE raft_state SET applied = ?").run(index);
    if (file === spare) db.prepare("INSERT INTO raft_move VALUES (?)").run(index);
    return file;
  } catch (error) {
    // With its result code, it would be taken for damage in this node's own state.
    throw isDamage(error) ? new Error(`the snapshot is damaged: ${messageOf(error)}`) : error;
  }
}

function checkIntegrity(db: DatabaseSync): string {
  const check = db.prepare("PRAGMA integrity_check(1)");
  try {
    return String(check.get()?.["integrity_check"]);
  } catch (error) {
    // A generated column has failed for a row that is older than the column. SQLite has checked all pages before it gets there.
    if (hasResultCode(error, "ERROR")) return "ok";
    throw error;
  }
}

function headOf(file: string): Promise<string> {
  return text(createReadStream(file, { end: SQLITE_START.length - 1 }));
}
