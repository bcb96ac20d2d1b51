// Caches statements, and builds the `db` that a program sees. It evens out what differs between versions of Node.js.

import type { DatabaseSync, SQLInputValue, StatementSync } from "node:sqlite";
import { isBytes } from "../../util/bytes.js";
import type { SqlDatabase, SqlParameter, SqlRow, SqlStatement } from "../sqlite-state.js";
import { badValue } from "./errors.js";

const MAX_CACHED = 500;
/** Matches spaces and comments. */
const BLANK = /\s+|--[^\n]*|\/\*[\s\S]*?(?:\*\/|$)/g;

export interface Prepared {
  readonly statement: StatementSync;
  readonly isSelect: boolean;
}

/** Limits the statements of a connection. */
export interface AllowedVerbs {
  /** The words with which a statement may begin. */
  readonly verbs: readonly string[];
  readonly advice: string;
}

/** Prepares a statement, and runs `use` on it. */
export type WithStatement = <T>(sql: string, use: (prepared: Prepared) => T) => T;

export class StatementCache {
  readonly #cached = new Map<string, Prepared>();

  constructor(
    readonly db: DatabaseSync,
    private readonly allowed?: AllowedVerbs,
  ) {}

  get(sql: string): Prepared {
    return this.#cached.get(sql) ?? this.#prepare(sql);
  }

  forget(sql: string): void {
    this.#cached.delete(sql);
  }

  #prepare(sql: string): Prepared {
    // The check comes first, because some pragmas take effect when they are prepared.
    const verb = /^ *(\w*)/.exec(sql.replace(BLANK, " "))?.[1]?.toUpperCase() ?? "";
    if (this.allowed?.verbs.includes(verb) === false)
      throw new Error(`${verb || "this statement"} is not allowed here: ${this.allowed.advice}`);
    const statement = this.db.prepare(sql);
    const rest = sql.slice(statement.sourceSQL.length).replace(BLANK, "");
    if (/[^;]/.test(rest)) throw new Error("prepare takes one statement: call it once for each");
    const [oldest] = this.#cached.keys();
    if (oldest !== undefined && this.#cached.size >= MAX_CACHED) this.#cached.delete(oldest);
    const prepared = { statement, isSelect: verb === "SELECT" };
    this.#cached.set(sql, prepared);
    return prepared;
  }
}

export function databaseOn(withStatement: WithStatement): SqlDatabase {
  return { prepare: (sql, options) => new Statement(withStatement, sql, options?.readBigInts === true) };
}

/** It holds only its text, so it stays valid when a migration or a restore replaces the connection. */
class Statement implements SqlStatement {
  constructor(
    private readonly withStatement: WithStatement,
    private readonly sql: string,
    private readonly readBigInts: boolean,
  ) {}

  get(...parameters: SqlParameter[]): SqlRow | undefined {
    return this.withStatement(this.sql, ({ statement, isSelect }) => {
      statement.setReadBigInts(this.readBigInts);
      // A write reports a violated foreign key only after its last row.
      return isSelect ? statement.get(...bound(parameters)) : statement.all(...bound(parameters))[0];
    });
  }

  all(...parameters: SqlParameter[]): SqlRow[] {
    return this.withStatement(this.sql, ({ statement }) => {
      statement.setReadBigInts(this.readBigInts);
      return statement.all(...bound(parameters));
    });
  }

  run(...parameters: SqlParameter[]): ReturnType<SqlStatement["run"]> {
    return this.withStatement(this.sql, ({ statement }) => {
      // Beyond 2^53, one version of Node.js rounds the id, and another throws.
      statement.setReadBigInts(true);
      const { changes, lastInsertRowid: id } = statement.run(...bound(parameters));
      const isNumber = !this.readBigInts && Number.isSafeInteger(Number(id));
      return { changes: Number(changes), lastInsertRowid: isNumber ? Number(id) : id };
    });
  }
}

/** The result may begin with an object of named values, for which `node:sqlite` has an overload. */
function bound(parameters: readonly SqlParameter[]): SQLInputValue[] {
  return parameters.map((parameter, position) => {
    // A date or an array in the first place would count as named values too, and shift the others.
    if (position > 0 || Object.prototype.toString.call(parameter) !== "[object Object]")
      return boundValue(parameter);
    const named = Object.entries(Object(parameter)).map(([name, value]) => [name, boundValue(value)]);
    return Object.fromEntries(named);
  });
}

/** `node:sqlite` binds every number as a real, so 5 would become 5.0 in a column of text, or in one without a type. */
export function boundValue(value: unknown): SQLInputValue {
  switch (typeof value) {
    case "string":
    case "bigint":
      return value;
    case "number":
      return Number.isSafeInteger(value) ? BigInt(value) : value;
    case "boolean":
      return BigInt(value);
    default:
      if (value === undefined || value === null) return null;
      if (isBytes(value)) return value;
      throw badValue("SQLite can bind only null, a boolean, a number, a bigint, a string or a Uint8Array");
  }
}
