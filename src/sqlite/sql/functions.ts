// Replaces the SQL functions whose results differ between nodes. An authorizer would not do: SQLite 3.53 does not ask it about the
// default of a column.

import { createHash } from "node:crypto";
import { DatabaseSync, type SQLOutputValue } from "node:sqlite";
import { badValue } from "./errors.js";
import { StatementCache } from "./statements.js";

const MAX_RANDOM_BYTES = 1024 * 1024;
/** The position of the time among the arguments of each function. */
const TIME_POSITIONS = {
  date: 0,
  time: 0,
  datetime: 0,
  julianday: 0,
  unixepoch: 0,
  strftime: 1,
  timediff: 0,
};
const KEYWORDS = { current_date: "date", current_time: "time", current_timestamp: "datetime" } as const;
const LOCAL_FUNCTIONS = [
  "total_changes",
  "sqlite_version",
  "sqlite_source_id",
  "sqlite_compileoption_get",
  "sqlite_compileoption_used",
  "fts5_source_id",
  "fts3_tokenizer",
];
/** They are not marked as deterministic, so SQLite keeps them out of indexes, which a stored "now" would corrupt. */
const TIME_OPTIONS = { varargs: true, useBigIntArguments: true };

type TimeFunction = keyof typeof TIME_POSITIONS;

/** The leader's time and random bytes, from which those of a command follow. */
export interface Stamp {
  readonly now: number;
  /** Several commands share it. */
  readonly seed: Uint8Array;
  readonly index: bigint;
}

/** SQL whose effects are not stored runs with this stamp. */
export const TRIAL_STAMP: Stamp = { now: 0, seed: new Uint8Array(), index: 0n };

/** A connection that still has SQLite's own functions. */
let original: StatementCache | undefined;

/** Returns the function that sets the stamp. Without one, SQL that needs the time or a random value fails. */
export function replaceFunctions(db: DatabaseSync): (stamp: Stamp | undefined) => void {
  let current: Stamp | undefined;
  let draws = 0;
  const stamp = (): Stamp => requireStamp(current);
  replaceRandomFunctions(db, (outputLength) => {
    const { seed, index } = stamp();
    draws += 1;
    return createHash("shake256", { outputLength }).update(seed).update(`${index}/${draws}`).digest();
  });
  replaceTimeFunctions(db, () => new Date(stamp().now).toISOString());
  refuseLocalFunctions(db);
  return (next) => {
    current = next;
    draws = 0;
  };
}

export function requireStamp(stamp: Stamp | undefined): Stamp {
  if (stamp !== undefined) return stamp;
  throw new Error("another state machine has written this data, so it has no time and no random values");
}

function replaceRandomFunctions(db: DatabaseSync, draw: (bytes: number) => Buffer): void {
  db.function("random", () => {
    const value = draw(8).readBigInt64BE();
    // Like SQLite's own, it never returns the lowest integer, whose `abs` overflows.
    return value === -(2n ** 63n) ? 0n : value;
  });
  db.function("randomblob", (length) => {
    const bytes = Math.trunc(Number(length)) || 1;
    if (bytes > MAX_RANDOM_BYTES) throw badValue("randomblob returns at most 1 MiB");
    return draw(Math.max(bytes, 1));
  });
}

function replaceTimeFunctions(db: DatabaseSync, now: () => string): void {
  const call = (name: TimeFunction, values: readonly SQLOutputValue[]): SQLOutputValue => {
    const fixed = withoutClock(name, values, now);
    original ??= new StatementCache(new DatabaseSync(":memory:"));
    const { statement } = original.get(`SELECT ${name}(${fixed.map(() => "?").join()}) AS value`);
    statement.setReadBigInts(true);
    return statement.get(...fixed)?.["value"] ?? null;
  };
  for (const name of Object.keys(TIME_POSITIONS) as TimeFunction[])
    db.function(name, TIME_OPTIONS, (...values) => call(name, values));
  for (const [keyword, name] of Object.entries(KEYWORDS)) db.function(keyword, () => call(name, []));
}

/** Returns arguments with which SQLite's own function reads neither the clock nor the time zone. */
function withoutClock(
  name: TimeFunction,
  values: readonly SQLOutputValue[],
  now: () => string,
): SQLOutputValue[] {
  const timeAt = TIME_POSITIONS[name];
  if (values.length === timeAt) return [...values, now()];
  return values.flatMap((value, position): SQLOutputValue[] => {
    if (position < timeAt) return [value];
    const word = wordOf(value);
    if (position === timeAt || name === "timediff") {
      if (word === "subsec" || word === "subsecond") return name === "timediff" ? [now()] : [now(), word];
      return [word === "now" ? now() : value];
    }
    if (word === "localtime" || word === "utc")
      throw badValue(`the modifier '${word}' depends on the node's time zone`);
    return [value];
  });
}

/** SQLite reads a blob as text here, ends a text at its first zero, and ignores case. */
function wordOf(value: SQLOutputValue): string | undefined {
  const text = ArrayBuffer.isView(value) ? Buffer.from(value).toString("latin1") : value;
  return typeof text === "string" ? text.split("\0", 1)[0]?.toLowerCase() : undefined;
}

function refuseLocalFunctions(db: DatabaseSync): void {
  for (const name of LOCAL_FUNCTIONS) {
    const refuse = (): never => {
      throw new Error(`${name}() differs between nodes, so only a read may use it`);
    };
    // SQLite prefers a function with the exact number of arguments.
    for (const varargs of [true, false]) db.function(name, { varargs }, refuse);
  }
}
