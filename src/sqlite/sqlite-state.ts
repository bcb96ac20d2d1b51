// What a program gives to `SqliteStateMachine`, and the connection that it gets.

import type { Rejection } from "../protocol/command-errors.js";
import type { LogIndex } from "../raft/core/types.js";

/** A value of a column. An integer is a `bigint` only with the option `readBigInts`. */
export type SqlValue = null | number | bigint | string | Uint8Array;

/** A row, by the names of its columns. */
export type SqlRow = Record<string, SqlValue>;

/** A value, or an object of named values. A whole number is bound as an integer, a boolean as 1 or 0, and undefined as NULL. */
export type SqlParameter =
  SqlValue | boolean | undefined | Readonly<Record<string, SqlValue | boolean | undefined>>;

/** A statement of `node:sqlite`, but without an iterator: an open one would keep all later reads at an old state. */
export interface SqlStatement {
  /** Returns the first row, if there is one. */
  get(...parameters: SqlParameter[]): SqlRow | undefined;
  /** Returns all rows. */
  all(...parameters: SqlParameter[]): SqlRow[];
  /** Returns the number of changed rows, and the rowid that this command has last inserted. */
  run(...parameters: SqlParameter[]): { changes: number; lastInsertRowid: number | bigint };
}

/** A connection to the state of a `SqliteStateMachine`. */
export interface SqlDatabase {
  /**
   * Takes one statement. Statements are cached, so call it wherever you need one. Without `readBigInts`, integers are read as
   * numbers, and one above 2^53 is an error.
   */
  prepare(sql: string, options?: { readonly readBigInts?: boolean | undefined }): SqlStatement;
}

/** What a command of a `SqliteState` knows besides its own data. It is the same on all nodes. */
export interface SqliteContext {
  /** The command's position in the log. Indexes only grow, so they make good epochs and fencing tokens. */
  readonly index: LogIndex;
  /** The leader's time, in milliseconds since 1970. SQL's `CURRENT_TIMESTAMP` and `'now'` are the same moment. */
  readonly now: number;
  /** The number of migrations that have run. */
  readonly format: number;
}

/** A state in SQLite. Its functions must be synchronous, and may use only their arguments: no `Date.now()`, and no variables. */
export interface SqliteState<C> {
  /**
   * The SQL that creates and changes the schema. The first runs with the first command, and `formats.require(n)` runs those up to
   * the nth. Only append to this list.
   */
  readonly migrations: readonly string[];
  /** Decodes a command. The leader calls it first, and keeps the command out of the log if it throws. */
  parse(command: Buffer): C;
  /**
   * Applies one command as a transaction, and returns the writer's result. If it throws or returns `reject(…)`, or if a constraint
   * or a value makes a statement fail, nothing changes, and `write` throws `CommandRejected`. Any other exception stops the node.
   */
  apply(db: SqlDatabase, command: C, context: SqliteContext): Uint8Array | string | Rejection | undefined;
  /** Returns the format that has introduced a command. The leader refuses it until then. Required from the second migration on. */
  formatOf?(command: C): number;
  /** Serves `RaftClientService.Read`. If absent, that service only writes. */
  query?(db: SqlDatabase, query: Buffer): Uint8Array | string | undefined;
}
