// The connections to one file of a state. Commands and reads run on the main thread, and whatever flushes runs on another.

import { DatabaseSync } from "node:sqlite";
import { Flusher } from "./flusher.js";
import { openForReading, openForWriting, pin } from "./sql/connect.js";
import { hasResultCode, isDamage } from "./sql/errors.js";
import {
  type Migration,
  type MigrationRequest,
  migrateFile,
  requireSameMigrations,
  tryOut,
  undoUnfinishedMigration,
} from "./sql/migrations.js";
import { type AllowedVerbs, type Prepared, StatementCache } from "./sql/statements.js";
import { OWN_TABLES, SHRINKABLE } from "./sql/tables.js";
import { type Job, Writer } from "./sql/writer.js";
import { asStorageFault, failedWrite } from "./storage-faults.js";
import { bulkThread, quickThread } from "./thread/threads.js";

/** A write-ahead log has at most 16 MB. Many groups share 256 MB, but each gets 1 MB. */
const LOG_PAGES = { most: 4_000, least: 250, ofProcess: 64_000 };
/**
 * A full log is overwritten from its start, which is faster than appending. But a write must first read what it overwrites in part, if
 * that has left the page cache. So a log that has not filled again within this time is cut.
 */
const LOG_REUSE_MS = 5_000;
/** Commands wait while this many pages are moved. */
const SHRINK_PAGES = 2_000;

const OF_READS: AllowedVerbs = {
  verbs: ["SELECT", "WITH", "VALUES", "EXPLAIN"],
  advice: "only a command can change the state",
};

let openStates = 0;

export interface OpenStateOptions {
  readonly migrations: readonly Migration[];
  /** Is called if the file fails outside of a command. */
  readonly onFailure: (error: unknown) => void;
}

/** A read transaction at one index. */
export interface View {
  readonly db: DatabaseSync;
  /** It may be called again. */
  close(): void;
}

export class OpenState {
  readonly #flusher: Flusher;
  /** Each open view has a promise that resolves when it closes. */
  readonly #views = new Set<Promise<void>>();
  #writer: Writer;
  #reader: StatementCache;
  /** Reads use it until the first command, so that they find the tables of a new cluster. */
  #preview: StatementCache | undefined;
  #appliedIndex = 0n;
  #format = 0;
  #movedIndex = 0n;
  /** The size of the write-ahead log after the last checkpoint, which another program's read can keep from starting anew. */
  #pagesAtCheckpoint = 0;
  #reusableUntilMs = Number.POSITIVE_INFINITY;
  #isClosed = false;

  /** Opens or creates a file when a node starts. It flushes what `kill -9` has left in the page cache. */
  static atStart(file: string, options: OpenStateOptions): OpenState {
    using db = openForWriting(file);
    db.exec(
      `${SHRINKABLE}; PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; BEGIN; ${OWN_TABLES}; COMMIT`,
    );
    undoUnfinishedMigration(db);
    requireSameMigrations(db, options.migrations);
    return new OpenState(file, options);
  }

  /** @param file must be durable */
  constructor(
    readonly file: string,
    private readonly options: OpenStateOptions,
  ) {
    this.#writer = this.#openWriter();
    this.#reader = new StatementCache(openForReading(file), OF_READS);
    this.#readPosition();
    this.#flusher = new Flusher(`${file}-wal`, this.#appliedIndex, (cause) =>
      options.onFailure(failedWrite(file, cause)),
    );
    openStates += 1;
  }

  get appliedIndex(): bigint {
    return this.#appliedIndex;
  }

  get durableIndex(): bigint {
    return this.#flusher.durableIndex;
  }

  /** The index at which the rows of another program were moved in, or 0. */
  get movedIndex(): bigint {
    return this.#movedIndex;
  }

  /** The number of migrations that have run. It is 0 until the first command. */
  get format(): number {
    return this.#format;
  }

  get hasViews(): boolean {
    return this.#views.size > 0;
  }

  get needsCheckpoint(): boolean {
    const { pages, copiedPages } = this.#writer.log;
    // The next write may start the log anew, which flushes and truncates it. A view that has opened since the copy does not prevent that.
    if (pages > 0 && copiedPages === pages) return true;
    // An older view keeps the log from starting anew, so the checkpoint waits for it.
    if (this.hasViews) return false;
    return pages >= this.#pagesAtCheckpoint + logLimit() || performance.now() >= this.#reusableUntilMs;
  }

  read<T>(sql: string, use: (prepared: Prepared) => T): T {
    if (this.#writer.isInCommand) throw new Error("a command must use the db that apply receives");
    try {
      return use((this.#format === 0 ? this.#openPreview() : this.#reader).get(sql));
    } catch (error) {
      if (!isDamage(error) && !hasResultCode(error, "IOERR")) throw error;
      const fault = asStorageFault(this.file, error);
      this.options.onFailure(fault);
      throw fault;
    }
  }

  /** The first command completes the first format, so a crash before it leaves a state that counts as blank. */
  apply(jobs: readonly Job[], upTo: bigint): Uint8Array[] {
    const format = jobs.length > 0 ? Math.max(this.#format, 1) : this.#format;
    return this.#writer.apply({ jobs, upTo, format });
  }

  /** Runs the first migration. It finds no rows, and so takes no longer than its trial at the start. */
  createSchema(request: MigrationRequest): void {
    const failure = migrateFile(this.file, request);
    if (failure !== undefined) throw new Error(failure);
    this.#replaceWriter();
  }

  /** Runs migrations on another thread, while reads see the old state. Returns why they have failed on the data, if so. */
  async migrate(request: Required<MigrationRequest>): Promise<string | undefined> {
    const { db } = this.#reader;
    pin(db);
    const failure = await bulkThread.run("migrateFile", this.file, request).finally(() => {
      if (db.isOpen) db.exec("COMMIT");
    });
    if (failure === undefined) {
      this.#replaceWriter();
      this.#readPosition();
      this.#flusher.written(this.#appliedIndex);
    } else {
      this.apply([], request.index);
    }
    if (this.needsCheckpoint) await this.checkpoint(bulkThread);
    return failure;
  }

  /** No command may be applied meanwhile. */
  async checkpoint(thread = quickThread, mode: "PASSIVE" | "TRUNCATE" = "PASSIVE"): Promise<void> {
    const isReused = this.#writer.log.pages >= logLimit();
    await thread.run("restartLog", this.file, mode, isReused);
    this.#reusableUntilMs = isReused ? performance.now() + LOG_REUSE_MS : Number.POSITIVE_INFINITY;
    this.#pagesAtCheckpoint = this.#writer.log.pages;
  }

  /** Shortens the next checkpoint after a view has delayed it. Commands are applied meanwhile. */
  async catchUp(): Promise<void> {
    if (this.#isClosed || this.#writer.log.pages < 2 * logLimit()) return;
    // Without a view, a command could start the log anew, and flush its header on this thread.
    const view = this.openView();
    await bulkThread.run("copyLog", this.file).finally(view.close);
  }

  /** Returns a part of the free pages to the file system, and whether more are left. No command may be applied meanwhile. */
  async shrink(): Promise<boolean> {
    const left = await quickThread.run("freePages", this.file, SHRINK_PAGES);
    await this.checkpoint(quickThread, left > 0 ? "PASSIVE" : "TRUNCATE");
    return left > 0;
  }

  openView(): View {
    const db = openForReading(this.file);
    pin(db);
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#views.add(promise);
    const close = (): void => {
      if (this.#views.delete(promise)) db.close();
      resolve();
    };
    return { db, close };
  }

  /** Resolves when the views that are open now have been closed. */
  async viewsClosed(): Promise<void> {
    await Promise.all(this.#views);
  }

  async close(): Promise<void> {
    try {
      await this.#flusher.finish();
    } finally {
      this.#disconnect();
    }
    // The state is durable with its write-ahead log too.
    await quickThread.run("removeLog", this.file).catch(() => {});
  }

  /** Closes a file that has been replaced. Its views stay open. */
  async abandon(): Promise<void> {
    this.#disconnect();
    await this.#flusher.abandon();
  }

  /** The reader is closed last, because the last writer would make a checkpoint. */
  #disconnect(): void {
    this.#isClosed = true;
    openStates -= 1;
    this.#writer.close();
    this.#reader.db.close();
    this.#preview?.db.close();
  }

  #openWriter(): Writer {
    return new Writer(this.file, (index, format) => {
      this.#appliedIndex = index;
      this.#format = format;
      this.#flusher.written(index);
    });
  }

  /** A writer is prepared for one schema. */
  #replaceWriter(): void {
    if (this.#isClosed) throw new Error("the state machine was closed during a migration");
    const former = this.#writer;
    this.#writer = this.#openWriter();
    former.close();
  }

  #readPosition(): void {
    const row = this.#reader.db
      .prepare("SELECT applied, format, (SELECT applied FROM raft_move) AS moved FROM raft_state", {
        readBigInts: true,
      })
      .get();
    this.#appliedIndex = BigInt(String(row?.["applied"]));
    this.#format = Number(row?.["format"]);
    this.#movedIndex = BigInt(String(row?.["moved"] ?? 0));
  }

  #openPreview(): StatementCache {
    if (this.#preview !== undefined) return this.#preview;
    const db = new DatabaseSync(":memory:");
    db.deserialize(tryOut(this.options.migrations.slice(0, 1)));
    db.exec("PRAGMA query_only = ON");
    this.#preview = new StatementCache(db, OF_READS);
    return this.#preview;
  }
}

function logLimit(): number {
  return Math.min(LOG_PAGES.most, Math.max(LOG_PAGES.least, LOG_PAGES.ofProcess / openStates));
}
