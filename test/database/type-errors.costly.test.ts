// Checks which definitions and which wrappers of a replica the types accept, and how the compiler explains a refusal.

import { spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, expectTypeOf, test } from "vitest";
import type { RaftHostOptions } from "../../src/advanced.js";
import type { RemoteChange, RemoteDatabase } from "../../src/client.js";
import {
  type DatabaseReadTransaction,
  type DatabaseTransaction,
  defineDatabase,
  defineMachine,
  type Machine,
  type Replica,
  type TableBuilder,
  table,
} from "../../src/database/index.js";
import type {
  EmbeddedNode,
  EmbeddedReplica,
  EmbedOptions,
  ExposeConfig,
  embedRaftNode,
  RaftHost,
  RemoteCall,
  StateMachine,
  startRaftHost,
  View,
} from "../../src/index.js";
import type { Mistake } from "../../src/protocol/mistake.js";
import type { WithAddresses } from "../../src/server/process/address-list.js";
import type { TestReplica } from "../../src/testing.js";
import { PROJECT_ROOT } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import type { earlierRelease, machine as leasing } from "./leases/workers.js";

const tables = { rows: table<string, { readonly zone: string; readonly tags: string[] }>() };

/** Compiles a program against the built declarations, and returns the text of each error. */
function compilerErrors(program: string): string[] {
  const file = join(temporaryFolder(), "program.mts");
  const library = JSON.stringify(join(PROJECT_ROOT, "dist/index.js"));
  writeFileSync(
    file,
    `import { defineDatabase, defineMachine, embedRaftNode, startRaftHost, table } from ${library};\n${program}`,
  );
  const compiler = join(PROJECT_ROOT, "node_modules/typescript/bin/tsc");
  const flags =
    "--ignoreConfig --noEmit --strict --skipLibCheck --module nodenext --types node --pretty false";
  const { stdout } = spawnSync(process.execPath, [compiler, ...flags.split(" "), file], {
    cwd: PROJECT_ROOT,
    encoding: "utf8",
  });
  return stdout.split(/error TS\d+: /).slice(1);
}

test("the compiler says what is wrong with a definition", () => {
  const errors = compilerErrors(`
    const tables = { rows: table<string, { zone: string; tags: string[] }>() };
    defineDatabase({ tables, commands: { put: { async apply() {} } } });
    defineDatabase({ tables, commands: {}, queries: { one: async () => 1 } });
    defineDatabase({ tables, commands: {}, backfills: { fill: { table: "rows", async apply() {} } } });
    defineDatabase({ tables, commands: { put: { apply() {}, handler() {} } } });
    defineDatabase({ tables, commands: { put() {} } });
    defineMachine({ initial: {}, commands: { put() {} } });
    tables.rows.index("byTag", ["tags"]);
    defineDatabase({ tables, commands: {}, views: { all: async () => ({ rows: {} }) } });
    defineDatabase({ tables, commands: {}, views: { all: () => ({ rows: {}, others: {} }) } });
    defineDatabase({ tables, commands: {}, views: { some: (end: string) => ({ rows: { end, limit: 1 } }) } });
    defineDatabase({ tables, commands: {}, views: { some: (key: number) => ({ rows: { key } }) } });
    const leased = { workers: table<string, { epoch: bigint }>() };
    defineDatabase({ tables, commands: {}, leases: { rows: { ttlMs: 5000 } } });
    defineDatabase({ tables: leased, commands: {}, leases: { workers: {} } });
    defineDatabase({ tables: leased, commands: {}, leases: { others: {} } });
    defineDatabase({ tables: leased, commands: {}, leases: { workers: { ttlMs: 5000, async onEnd() {} } } });
  `);
  expect(errors).toEqual([
    expect.stringContaining("a handler must not be async"),
    expect.stringContaining("a query must not be async"),
    expect.stringContaining("a backfill must not be async"),
    expect.stringContaining("a command has only the options input and apply"),
    expect.stringContaining("a command must be an object"),
    expect.stringContaining("a command must be an object"),
    expect.stringContaining("an index needs a top-level field that holds a string"),
    expect.stringContaining("a view must not be async"),
    expect.stringContaining("a view can select only declared tables"),
    expect.stringContaining("a selection has only the options"),
    expect.stringContaining("'number' is not assignable to type 'string'"),
    expect.stringContaining("the rows of leases need the field epoch"),
    expect.stringContaining("'ttlMs' is missing"),
    expect.stringContaining("leases can list only declared tables"),
    expect.stringContaining("onEnd must not be async"),
  ]);
});

test("the compiler asks a lone bound with several values for its prefix", () => {
  const errors = compilerErrors(`
    declare const next: [string, number] | undefined;
    defineDatabase({
      tables: { notes: table<[string, number], { a: string; b: number }>().index("both", ["a", "b"]) },
      commands: { clear: { apply: ({ notes }) => notes.deleteBatch({ end: ["a", 1] }) } },
      queries: {
        page: ({ notes }) => [...notes.range({ start: next, limit: 1 })],
        indexed: ({ notes }) => notes.index("both").count({ start: ["a", 1] }),
        mine: ({ notes }) => notes.count({ prefix: ["a"], start: next }),
        between: ({ notes }) => notes.count({ start: ["a", 1], end: ["a", 2] }),
        short: ({ notes }) => notes.count({ start: ["a"] }),
        untyped: ({ notes }) => notes.count({ start: JSON.parse("1") }),
      },
    });
    const notes = table<[string, number], string>();
    defineDatabase({ tables: { notes }, commands: {}, views: { since: () => ({ notes: { start: ["a", 1] } }) } });
  `);
  expect(errors).toEqual(
    Array(4).fill(expect.stringContaining("a lone bound with several values needs a prefix")),
  );
});

test("the compiler refuses an undefined prefix, and an index that would hide rows", () => {
  const errors = compilerErrors(`
    declare const scope: string | undefined;
    const keys = table<string, { tenant: string; usedAt?: Date }>();
    keys.index("sparse", ["usedAt", "tenant"]).index("byUse", ["tenant", "usedAt"], { nulls: "first" });
    keys.index("byUse", ["tenant", "usedAt"]);
    table<string, { tenant: string; usedAt: Date } | { tenant: string }>().index("byUse", ["tenant", "usedAt"]);
    defineDatabase({
      tables: { keys, counts: table<number, number>() },
      commands: { clear: { apply: ({ keys }) => keys.deleteBatch({ prefix: scope }) } },
      queries: {
        page: ({ keys }) => [...keys.range({ start: scope, ...(scope !== undefined && { prefix: scope }) })],
        either: (tables, name: "keys" | "counts") => tables[name].count({ limit: 1 }),
        mine: ({ keys }) => [...keys.range({ prefix: scope })],
        misspelt: ({ keys }) => [...keys.range({ prefx: "a", limit: 1 })],
      },
    });
  `);
  expect(errors).toEqual([
    expect.stringContaining("a later field can be null or missing"),
    expect.stringContaining("a later field can be null or missing"),
    expect.stringContaining("'undefined' is not assignable"),
    expect.stringContaining("'undefined' is not assignable"),
    expect.stringContaining("'prefx' does not exist"),
  ]);
});

test("the compiler names the wrong option of a node, for either kind of machine", () => {
  const errors = compilerErrors(`
    const machine = defineDatabase({ tables: {}, commands: { register: { apply() {} } } });
    declare const stateMachine: () => never;
    const node = { id: 1, clusterId: "a" };
    embedRaftNode({ machine, clusterId: "a", advertise: "a:1", addresses: ["a:1"] });
    embedRaftNode({ ...node, machine, dataDir: "d", expose: { commands: ["regster"] } });
    embedRaftNode({ ...node, machine, dataDir: 1, routes: (replica) => () => {} });
    embedRaftNode({ ...node, stateMachine, dataDir: "d", membrs: [] });
    startRaftHost({ ...node, machine, dataDir: "d", advertise: "a:1", loger: undefined });
  `);
  expect(errors).toEqual([
    expect.stringMatching(/missing.*dataDir|'dataDir' is missing/),
    expect.stringContaining("regster"),
    expect.stringContaining("'number' is not assignable to type 'string'"),
    expect.stringContaining("'membrs' does not exist"),
    expect.stringContaining("'loger' does not exist"),
  ]);
});

test("Parameters and ReturnType give the types of a node whose state machine works on bytes", () => {
  type Options = EmbedOptions<StateMachine>;
  expectTypeOf<Parameters<typeof embedRaftNode>>().toEqualTypeOf<[Options | WithAddresses<Options>]>();
  expectTypeOf<ReturnType<typeof embedRaftNode>>().toEqualTypeOf<Promise<EmbeddedNode<StateMachine>>>();
  expectTypeOf<Parameters<typeof startRaftHost>>().toEqualTypeOf<
    [RaftHostOptions<StateMachine> & { readonly machine?: undefined }]
  >();
  expectTypeOf<ReturnType<typeof startRaftHost>>().toEqualTypeOf<Promise<RaftHost<StateMachine>>>();
});

test("a generic function can define queries and backfills that return its type parameter", () => {
  const storeOf = <Value>() =>
    defineDatabase({
      tables: { rows: table<string, Value>() },
      commands: {},
      queries: { get: ({ rows }, key: string) => rows.get(key) },
      backfills: { touch: { table: "rows", apply: ({ rows }, [key]) => rows.get(key) } },
    });
  const machine = storeOf<number>();
  expectTypeOf<Replica<typeof machine>["queries"]["get"]>().returns.resolves.toEqualTypeOf<
    number | undefined
  >();
});

test("the call of a query whose argument has no type says so", () => {
  const machine = defineDatabase({
    tables,
    commands: {},
    queries: { get: ({ rows }, key) => rows.get(key) },
  });
  expectTypeOf<Parameters<Replica<typeof machine>["queries"]["get"]>[0]>().toEqualTypeOf<
    Mistake<"declare the type of the query's argument, as in (state, id: string) => ...">
  >();
});

test("only the replica of a database needs waitForBackfill", () => {
  const counter = defineMachine({ initial: { count: 0 }, commands: {} });
  const database = defineDatabase({
    tables,
    commands: {},
    backfills: { fill: { table: "rows", apply() {} } },
  });
  const wrap = <M extends Machine>({ commands, queries, changes, whileLeader }: Replica<M>): Replica<M> => ({
    commands,
    queries,
    changes,
    whileLeader,
  });
  expectTypeOf(wrap).toBeFunction();
  expectTypeOf<Omit<Replica<typeof counter>, "waitForBackfill">>().toExtend<Replica<typeof counter>>();
  expectTypeOf<Parameters<Replica<typeof database>["waitForBackfill"]>[0]>().toEqualTypeOf<"fill">();
});

test("a generic helper infers the tables of a handler, and a table with an index can be annotated", () => {
  const rows: TableBuilder<string, { zone: string }, { readonly byZone: readonly ["zone"] }> = table<
    string,
    { zone: string }
  >().index("byZone", ["zone"]);
  const writing = <Tables>(all: DatabaseTransaction<Tables>) => all;
  const reading = <Tables>(all: DatabaseReadTransaction<Tables, true>) => all;
  const database = defineDatabase({
    tables: { rows },
    commands: { get: { apply: (all) => writing(all).rows.get("a")?.zone } },
    queries: { get: (all) => reading(all).rows.get("a")?.zone },
  });
  expectTypeOf<Replica<typeof database>["commands" | "queries"]["get"]>().returns.resolves.toEqualTypeOf<
    string | undefined
  >();
});

test("generic code can follow the feed of any client", () => {
  const follow = <M extends Machine, Expose>(db: RemoteDatabase<M, Expose>): AsyncIterable<RemoteChange<M>> =>
    db.changes();
  expectTypeOf(follow).toBeFunction();
});

test("generic code need not handle the kind view, and can define and take any view", () => {
  const kindOf = <M extends Machine>({ kind }: RemoteCall<M>): "command" | "query" | "changes" => kind;
  expectTypeOf(kindOf).toBeFunction();
  const storeOf = <Value>() =>
    defineDatabase({
      tables: { rows: table<string, Value>() },
      commands: {},
      views: { one: (key: string) => ({ rows: { key } }) },
    });
  const machine = storeOf<number>();
  const open = (db: RemoteDatabase<typeof machine>): Promise<View> => db.views.one("a");
  expectTypeOf(open).toBeFunction();
});

test("scan knows the names, keys and values of the tables", () => {
  const database = defineDatabase({
    tables: { ...tables, pairs: table<[string, number], Date>() },
    commands: {},
  });
  const scanPairs = ({ scan }: EmbeddedReplica<typeof database>) => {
    expectTypeOf(scan).parameter(0).toEqualTypeOf<"rows" | "pairs">();
    expectTypeOf<{ prefix: [number] }>().not.toExtend<Parameters<typeof scan<"pairs">>[1]>();
    return scan("pairs", { prefix: ["a"] });
  };
  expectTypeOf<EmbeddedReplica<typeof database>>().toExtend<EmbeddedReplica>();
  expectTypeOf(scanPairs).returns.resolves.toExtend<AsyncIterable<[[string, number], Date]>>();
});

test("only a machine with leases has the member leases and the kind lease", () => {
  type Plain = typeof earlierRelease;
  type Leasing = typeof leasing;
  expectTypeOf<"leases">().not.toExtend<
    keyof (EmbeddedReplica<Plain> & RemoteDatabase<Plain> & TestReplica<Plain>)
  >();
  expectTypeOf<RemoteCall<Plain>["kind"]>().toEqualTypeOf<"command" | "query" | "changes">();
  expectTypeOf<"lease">().not.toExtend<RemoteCall<ReturnType<typeof JSON.parse>>["kind"]>();
  expectTypeOf<"lease">().toExtend<RemoteCall<Leasing>["kind"]>();
  expectTypeOf<RemoteDatabase<Leasing>["leases"]["seats"]["hold"]>()
    .parameter(0)
    .toEqualTypeOf<readonly [string, number]>();
  expectTypeOf<{ leases: ["ends"] }>().not.toExtend<ExposeConfig<Leasing>>();
  expectTypeOf<TestReplica<Leasing>>().toExtend<Replica<Leasing>>();
});
