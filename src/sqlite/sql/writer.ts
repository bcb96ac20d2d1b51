// Runs commands, each of which succeeds, is rejected alike on every node, or stops this node.
//
// An error that values cause is a rejection. One that the program's text causes, such as an unknown column, is not: another release
// or another SQLite might run that command, and the replicas would differ.

import { constants, type DatabaseSync, type StatementSync } from "node:sqlite";
import { resultOrRejection } from "../../database/handlers/reject.js";
import { Rejection } from "../../protocol/command-errors.js";
import { ownBytes } from "../../raft/runtime/memory-state-machine.js";
import { messageOf } from "../../util/thrown.js";
import { encodeRejection, encodeResult } from "../results.js";
import type { SqlDatabase } from "../sqlite-state.js";
import { openForWriting } from "./connect.js";
import { codesOf, hasResultCode, rejectionCodeOf } from "./errors.js";
import { replaceFunctions, type Stamp } from "./functions.js";
import { lastRowidFinder, ROWID_RULE, refuseLastRowid } from "./last-rowid.js";
import { type AllowedVerbs, databaseOn, type Prepared, StatementCache } from "./statements.js";
import { IS_LOCAL_TABLE, IS_OWN_TABLE, numberOf, STORE_POSITION } from "./tables.js";

const OF_COMMANDS: AllowedVerbs = {
  verbs: ["SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH", "VALUES"],
  advice:
    "a command only reads and writes rows. It is a transaction already, and migrations change the schema",
};

/** A command that is ready to run. */
export interface Job {
  readonly index: bigint;
  readonly stamp: Stamp | undefined;
  readonly run: (db: SqlDatabase) => unknown;
}

/** Commands that are stored together with their position. */
export interface Batch {
  readonly jobs: readonly Job[];
  /** The applied index afterwards. */
  readonly upTo: bigint;
  readonly format: number;
}

/** What the statements of the running command have thrown. */
interface Failures {
  /** Each rejects the command, unless the handler catches it. */
  readonly rejections: unknown[];
  /** It ends the command even if the handler catches it. */
  ending?: unknown;
}

/** A constraint has undone the whole transaction, as ON CONFLICT ROLLBACK and a deferred foreign key do. */
class TransactionLost extends Error {}

export class Writer {
  readonly #db: DatabaseSync;
  readonly #statements: StatementCache;
  readonly #own: ReturnType<typeof prepareOwnStatements>;
  readonly #setStamp: (stamp: Stamp | undefined) => void;
  /** SQLite checks a deferred foreign key at the commit, so the verdict would depend on how a node has batched the commands. */
  readonly #hasDeferredKeys: boolean;
  readonly #hasLastVirtualRowid: () => boolean;
  readonly #commandDb = databaseOn((sql, use) => this.#withStatement(sql, use));
  /** It is set while a handler runs. */
  #failures: Failures | undefined;

  /** @param committed is called after each transaction */
  constructor(
    file: string,
    private readonly committed: (index: bigint, format: number) => void,
  ) {
    const db = openForWriting(file);
    db.exec("PRAGMA temp_store = MEMORY");
    this.#db = db;
    this.#statements = new StatementCache(db, OF_COMMANDS);
    this.#setStamp = replaceFunctions(db);
    this.#hasDeferredKeys =
      numberOf(db, "SELECT count(*) FROM sqlite_schema WHERE sql LIKE '%DEFERRED%'") > 0;
    refuseLastRowid(db);
    this.#hasLastVirtualRowid = lastRowidFinder(db, "shadow");
    db.setAuthorizer((action, table) => {
      const denied = action === constants.SQLITE_READ ? IS_LOCAL_TABLE : IS_OWN_TABLE;
      return this.isInCommand && denied.test(table ?? "") ? constants.SQLITE_DENY : constants.SQLITE_OK;
    });
    this.#own = prepareOwnStatements(db);
  }

  get isInCommand(): boolean {
    return this.#failures !== undefined;
  }

  /** The number of pages in the write-ahead log, and how many of them a checkpoint has copied into the database. */
  get log(): { readonly pages: number; readonly copiedPages: number } {
    const row = this.#own.logSize();
    return { pages: Number(row?.["log"]), copiedPages: Number(row?.["checkpointed"]) };
  }

  /** Returns one result for each job. They are the same as if each job were a transaction of its own. */
  apply(batch: Batch): Uint8Array[] {
    const isSingle = batch.jobs.length === 1;
    if (this.#hasDeferredKeys && batch.jobs.length > 1) return this.#applyEach(batch);
    try {
      return this.#transact(batch);
    } catch (error) {
      if (!(error instanceof TransactionLost)) throw error;
      if (!isSingle) return this.#applyEach(batch);
      this.#transact({ ...batch, jobs: [] });
      return [encodeRejection(rejectionOf(error.cause))];
    }
  }

  close(): void {
    this.#db.close();
  }

  #applyEach({ jobs, upTo, format }: Batch): Uint8Array[] {
    const last = jobs.at(-1);
    return jobs.flatMap((job) => this.apply({ jobs: [job], upTo: job === last ? upTo : job.index, format }));
  }

  #transact({ jobs, upTo, format }: Batch): Uint8Array[] {
    const { begin, storePosition, rollback } = this.#own;
    let results: Uint8Array[];
    try {
      begin();
      results = jobs.map((job) => {
        // This also resets last_insert_rowid() and changes(), which a restarted node would not remember.
        storePosition(job.index, format);
        return this.#run(job);
      });
      if (jobs.at(-1)?.index !== upTo) storePosition(upTo, format);
      this.#commit();
    } finally {
      if (this.#db.isTransaction) rollback();
    }
    this.committed(upTo, format);
    return results;
  }

  #commit(): void {
    try {
      this.#own.commit();
    } catch (cause) {
      throw hasResultCode(cause, "CONSTRAINT") ? new TransactionLost(messageOf(cause), { cause }) : cause;
    }
  }

  #run(job: Job): Uint8Array {
    const { savepoint, undo, release } = this.#own;
    savepoint();
    const outcome = this.#callHandler(job);
    if (outcome instanceof Rejection) undo();
    release();
    return outcome instanceof Rejection ? encodeRejection(outcome) : encodeResult(outcome);
  }

  /** @throws TransactionLost, or an error that names the command */
  #callHandler({ index, stamp, run }: Job): Uint8Array | Rejection {
    const failures: Failures = { rejections: [] };
    this.#failures = failures;
    this.#setStamp(stamp);
    try {
      const returned = resultOrRejection(() => run(this.#commandDb), throwUnusedRejection);
      if (failures.ending !== undefined) throw failures.ending;
      if (this.#hasLastVirtualRowid()) return rejectionOf(new Error(ROWID_RULE));
      return returned instanceof Rejection ? returned : ownBytes(returned, "apply");
    } catch (thrown) {
      const cause = failures.ending ?? thrown;
      if (cause instanceof TransactionLost) throw cause;
      if (failures.rejections.includes(cause)) return rejectionOf(cause);
      const error = new Error(`the command with index ${index} has thrown: ${messageOf(cause)}`, { cause });
      // Only an error of our connection can be one of this node's disk.
      throw Object.assign(error, { index }, cause === failures.ending && codesOf(cause));
    } finally {
      this.#failures = undefined;
    }
  }

  #withStatement<T>(sql: string, use: (prepared: Prepared) => T): T {
    const failures = this.#failures;
    if (failures === undefined) throw new Error("the db of a command works only until apply returns");
    if (failures.ending !== undefined) throw failures.ending;
    let prepared: Prepared | undefined;
    try {
      prepared = this.#statements.get(sql);
      return use(prepared);
    } catch (error) {
      // Node.js reports an ambiguous parameter only at a statement's first use, which a restart would repeat.
      if (codesOf(error).code === "ERR_INVALID_STATE") this.#statements.forget(sql);
      if (prepared === undefined || rejectionCodeOf(error) === undefined) failures.ending = error;
      else if (this.#db.isTransaction) failures.rejections.push(error);
      else failures.ending = new TransactionLost(messageOf(error), { cause: error });
      throw error;
    }
  }
}

function prepareOwnStatements(db: DatabaseSync) {
  const prepare = (sql: string): StatementSync["get"] => {
    const statement = db.prepare(sql);
    // `run` would build an object with the last rowid, which costs about as much as a savepoint, and throws above 2^53.
    return statement.get.bind(statement);
  };
  return {
    begin: prepare("BEGIN IMMEDIATE"),
    commit: prepare("COMMIT"),
    rollback: prepare("ROLLBACK"),
    savepoint: prepare("SAVEPOINT command"),
    undo: prepare("ROLLBACK TO command"),
    release: prepare("RELEASE command"),
    storePosition: prepare(STORE_POSITION),
    logSize: prepare("PRAGMA wal_checkpoint(NOOP)"),
  };
}

function rejectionOf(error: unknown): Rejection {
  return new Rejection(rejectionCodeOf(error) ?? "failedPrecondition", messageOf(error), undefined);
}

/** A handler that forgets to throw its rejection would otherwise do what it has meant to refuse. */
function throwUnusedRejection(_: unknown, unused: Rejection | undefined): void {
  if (unused !== undefined) throw unused;
}
