// A program for SqliteStateMachine whose commands are lists of statements, and ways to drive it without a node.

import { randomBytes } from "node:crypto";
import { expect, onTestFinished } from "vitest";
import { CommandRejected, reject } from "../../src/index.js";
import type { Command, StateMachineSnapshot } from "../../src/raft/runtime/ports/state-machine.js";
import { type SqliteState, SqliteStateMachine, type SqlParameter, type SqlRow } from "../../src/sqlite.js";
import { contentsOf } from "../../src/testing/contents-of.js";
import { testCluster } from "../../src/testing.js";
import { temporaryFolder } from "../support/temporary-folder.js";

export type Step = string | { sql: string; values?: unknown[]; by?: "get" | "all" | "run" };

export interface Script {
  readonly steps: readonly Step[];
  readonly format?: number;
  /** The handler catches the errors of its statements. */
  readonly swallows?: boolean;
  readonly ending?: "throws" | "returns" | "forgets" | "bytes" | "now";
}

export type Machine = SqliteStateMachine<Script>;
type More = Omit<Script, "steps">;

/** A real node, a group or a node of the test cluster. */
export interface Replica {
  write(
    command: Uint8Array,
    options?: { idempotencyKey?: string },
  ): Promise<{ result: Buffer; index: bigint }>;
  read<T>(reader: (machine: Machine) => T): Promise<T>;
}

export const TOPICS = "CREATE TABLE topics (id INTEGER PRIMARY KEY, name TEXT)";
export const UNIQUE = "CREATE UNIQUE INDEX topics_by_name ON topics (name)";
export const RICH = `
  CREATE TABLE t (name TEXT UNIQUE, value, twice AS (value * 2), at DEFAULT CURRENT_TIMESTAMP, token DEFAULT (randomblob(8)));
  CREATE TABLE log (id INTEGER PRIMARY KEY AUTOINCREMENT, name, at, dice);
  CREATE TABLE pairs (a, b, c, PRIMARY KEY (a, b)) WITHOUT ROWID;
  CREATE VIRTUAL TABLE words USING fts5(name);
  CREATE VIRTUAL TABLE boxes USING rtree(id, low, high);
  CREATE TRIGGER added AFTER INSERT ON t BEGIN
    INSERT INTO words VALUES (new.name);
    INSERT INTO log VALUES (NULL, new.name, unixepoch('subsec'), random());
  END`;
/** The third is rejected. */
export const RICH_STEPS: readonly Step[] = [
  { sql: "INSERT INTO t (name, value) VALUES ('one apple', ?)", values: [5] },
  "INSERT INTO t (name, value) VALUES ('two', x'00ff')",
  "INSERT INTO t (name) VALUES ('two')",
  "INSERT INTO t (name, value) VALUES ('big', 9007199254740993)",
  "DELETE FROM t WHERE name = 'two'",
  "INSERT INTO pairs VALUES (1, 'b', 1.5)",
  "INSERT INTO boxes VALUES (1, 2, 3)",
];
/** A result that begins like an encoded rejection. */
export const MISTAKABLE_BYTES = Buffer.of(0xff, 0, 0x7b);
/** The time of the entries that `entriesOf` makes. */
export const LEADER_TIME = Date.parse("2031-05-06T07:08:09.250Z");

export function topic(name: string): string {
  return `INSERT INTO topics (name) VALUES ('${name}')`;
}

export function program(migrations: readonly string[]): SqliteState<Script> {
  return {
    migrations,
    parse(bytes) {
      const script: Script = JSON.parse(bytes.toString());
      if (!Array.isArray(script.steps)) throw new Error("there are no steps");
      return script;
    },
    formatOf: ({ format = 1 }) => format,
    query: (db, sql) => JSON.stringify(db.prepare(sql.toString()).all()),
    apply(db, { steps, swallows, ending }, context) {
      const results = steps.map((step) => {
        const { sql, values = [], by = "all" } = typeof step === "string" ? { sql: step } : step;
        try {
          const parameters = values.map((value) => (value === "(undefined)" ? undefined : value));
          return db.prepare(sql)[by](...(parameters as SqlParameter[]));
        } catch (error) {
          if (swallows !== true) throw error;
          return "swallowed";
        }
      });
      if (ending === "throws") throw reject("busy", "try later", { seconds: 3 });
      if (ending === "returns") return reject("busy");
      if (ending === "forgets") reject("busy");
      if (ending === "bytes") return MISTAKABLE_BYTES;
      return JSON.stringify((ending === "now" ? context.now : results.at(-1)) ?? null);
    },
  };
}

export function command(steps: Step | readonly Step[], more?: More): Buffer {
  return Buffer.from(JSON.stringify({ steps: [steps].flat(), ...more }));
}

/** Returns the result of the last step. */
export async function run(replica: Replica, steps: Step | readonly Step[], more?: More): Promise<unknown> {
  const { result } = await replica.write(command(steps, more));
  return JSON.parse(result.toString());
}

export function read(replica: Replica, sql: string, readBigInts = false): Promise<SqlRow[]> {
  return replica.read(({ db }) => db.prepare(sql, { readBigInts }).all());
}

/** Resolves with the code of the rejection. */
export async function rejectionCode(writing: Promise<unknown>): Promise<string> {
  const error: unknown = await writing.then(
    () => expect.fail("the command was applied"),
    (thrown) => thrown,
  );
  if (error instanceof CommandRejected) return error.code;
  throw error;
}

export async function expectEqualStates(replicas: readonly Replica[]): Promise<void> {
  const states = [];
  for (const replica of replicas) states.push(await contentsOf(await replica.read((machine) => machine)));
  for (const state of states) expect(state).toEqual(states[0]);
}

/** The machine is closed when the test ends. */
export function open(migrations: readonly string[], dir = temporaryFolder()): Machine {
  const machine = new SqliteStateMachine(dir, program(migrations));
  onTestFinished(() => machine.close());
  return machine;
}

export function release(migrations: readonly string[]): (context: { readonly dir: string }) => Machine {
  return ({ dir }) => new SqliteStateMachine(dir, program(migrations));
}

export function clusterOf(migrations: readonly string[], earlier?: readonly string[]) {
  return testCluster({ machine: release(migrations), ...(earlier && { upgradeFrom: release(earlier) }) });
}

/** Returns the entries that this machine would append as the leader. */
export function entriesOf(leader: Machine, commands: readonly Uint8Array[]): Command[] {
  const seed = randomBytes(16);
  return commands.map((bytes, at) => {
    const position = { index: leader.appliedIndex + BigInt(at + 1), term: 1n };
    const data = leader.evaluate(bytes, { ...position, maxBytes: 2 ** 20 });
    if (data instanceof Promise) throw new Error("the command must wait");
    return { ...position, data, now: LEADER_TIME, seed };
  });
}

/** Returns the results as text. */
export async function applyEntries(machine: Machine, entries: readonly Command[]): Promise<string[]> {
  const results = await machine.apply(entries, entries.at(-1)?.index ?? 0n);
  return results.map((result) => Buffer.from(result).toString("latin1"));
}

export function applyOn(machine: Machine, ...commands: readonly Uint8Array[]): Promise<string[]> {
  return applyEntries(machine, entriesOf(machine, commands));
}

export async function bodyOf(pinned: StateMachineSnapshot | Promise<StateMachineSnapshot>): Promise<Buffer> {
  const snapshot = await pinned;
  const chunks: Buffer[] = [];
  try {
    await snapshot.write(async (chunk) => void chunks.push(Buffer.from(chunk)));
  } finally {
    snapshot.release();
  }
  return Buffer.concat(chunks);
}

export async function* chunksOf(...chunks: readonly (Uint8Array | string)[]): AsyncGenerator<Uint8Array> {
  for (const chunk of chunks) yield Buffer.from(chunk);
}
