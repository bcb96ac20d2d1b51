// Which differences between two states of a typed machine the comparison sees, and which it must ignore.

import { expect, test } from "vitest";
import { defineDatabase, defineDurableMachine, defineMachine, table } from "../../../src/database/index.js";
import { openMachine } from "../../../src/database/open-machine.js";
import { copyValue } from "../../../src/database/protocol/values/plain-data.js";
import { stateRecords } from "../../../src/database/state/contents.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import type { StateContents } from "../../../src/raft/runtime/ports/state-machine.js";
import { testCluster } from "../../../src/testing.js";
import { standalone } from "../support.js";

async function linesOf(contents: StateContents | undefined): Promise<string[]> {
  const lines = [...((await contents?.records) ?? [])].map((record) => record.join(" = "));
  contents?.release?.();
  return lines.sort();
}

const listed = (state: unknown): Promise<string[]> => linesOf({ records: stateRecords(state) });

async function listedRow(row: unknown): Promise<string[]> {
  const machine = defineDurableMachine({
    tables: { rows: table<string, unknown>() },
    commands: { put: { apply: ({ rows }) => rows.put("key", row) } },
  });
  const { commands, stateMachine } = await standalone(machine);
  await commands.put();
  return linesOf(await stateMachine.contents());
}

const many = <T>(make: (at: number) => T): T[] => Array.from({ length: 50 }, (_, at) => make(at));
const pairs = many((at): [string, number] => [`k${at}`, at]);
const small = { name: "ann" };
const large = many((at) => at);

test.each<[string, object, object]>([
  [
    "the order of fields",
    { a: { x: 1, y: 2 }, b: Object.fromEntries(pairs) },
    { b: Object.fromEntries(pairs.toReversed()), a: { y: 2, x: 1 } },
  ],
  [
    "the order in a Map or Set",
    { m: new Map(pairs), s: new Set([1, 2]) },
    { m: new Map(pairs.toReversed()), s: new Set([2, 1]) },
  ],
  ["fields that are undefined", { a: undefined, b: { c: undefined } }, { b: {} }],
  ["whether a small object is shared", { a: small, b: small }, { a: small, b: { ...small } }],
  ["which field names a shared object first", { a: large, b: large }, { b: large, a: large }],
  ["which nested field names it first", { all: { a: large, b: large } }, { all: { b: large, a: large } }],
])("the comparison ignores %s, in memory and in a table", async (_, a, b) => {
  for (const list of [listed, listedRow]) expect(await list(a)).toEqual(await list(b));
});

test("different values are listed differently, in a small object, in a large one and in a table", async () => {
  const values = [
    0,
    1,
    1n,
    "1",
    "",
    true,
    null,
    "null",
    [],
    {},
    new Map(),
    new Set(),
    [1],
    [[1]],
    [1, 2],
    [2, 1],
    { a: 1 },
    { b: 1 },
    new Set([1]),
    new Map([[1, 1]]),
    new Map([[large, 1]]),
    new Map([[large, 2]]),
    new Set([large]),
    new Date(1),
    new Date(2),
    Uint8Array.of(1),
    Uint8Array.of(2),
    large,
    large.toReversed(),
  ];
  for (const list of [
    (value: unknown) => listed({ value }),
    (value: unknown) => listed({ list: [...large, { value }] }),
    listedRow,
  ]) {
    const lists = await Promise.all(values.map(async (value) => (await list(value)).join("\n")));
    expect(new Set(lists).size).toBe(values.length);
  }
});

test("a long list with cycles is listed in short records, and like its copy", async () => {
  interface Link {
    next?: Link;
    previous?: Link;
  }
  const chain = (length: number): Link => {
    const head: Link = {};
    for (let last = head, at = 0; at < length; at += 1) {
      last.next = { previous: last };
      last = last.next;
    }
    return head;
  };
  expect((await listed(chain(10_000))).filter((line) => line.length > 400)).toEqual([]);
  expect(await listed(copyValue(chain(200)))).toEqual(await listed(chain(200)));
  expect(await listedRow(chain(200))).not.toEqual(await listedRow(chain(201)));
});

test("programs that may hold a state in different forms are not compared", async () => {
  const formatOf = async (more: object): Promise<string | undefined> => {
    const machine = defineMachine({ initial: { count: 0 }, commands: {}, ...more });
    return (await (await openMachine(machine)).contents())?.format;
  };
  const others = [{}, { version: 2 }, { restore: (saved: object) => ({ ...saved, more: 1 }) }];
  expect(new Set(await Promise.all(others.map(formatOf))).size).toBe(others.length);
});

test("both kinds of typed machine quarantine a replica whose handler acted differently", async () => {
  let calls = 0;
  const amount = (): number => (++calls % 3 === 0 ? 9 : 10);
  const machines = [
    defineMachine({
      initial: { sum: 0 },
      commands: {
        add: {
          apply: (state) => {
            state.sum += amount();
          },
        },
      },
    }),
    defineDurableMachine({
      tables: { sums: table<string, number>() },
      commands: { add: { apply: ({ sums }) => sums.put("all", amount()) } },
    }),
  ];
  for (const machine of machines) {
    await using cluster = await testCluster({ logger: SILENT, machine });
    await cluster.node(1).commands.add();
    await cluster.tick(100);
    const [diverged, ...others] = cluster.nodes.filter(({ raft }) => raft.isQuarantined);
    expect(others).toEqual([]);
    await expect(diverged?.changes({ after: 0n }).next()).rejects.toMatchObject({ code: "readDropped" });
  }
});

test("a database lists each row under a key that an operator can read", async () => {
  const machine = defineDatabase({
    tables: { rows: table<[string, number], object>() },
    commands: { put: { apply: ({ rows }) => rows.put(["key", 1], { b: 1, a: 2 }) } },
  });
  await using cluster = await testCluster({ machine });
  await cluster.node(1).commands.put();
  const contents = await cluster.node(1).machine.contents();
  const described = Array.from((await contents?.records) ?? [], (record) => contents?.describe?.(record));
  contents?.release?.();
  expect(described).toEqual([['rows.get(["key",1])', '{"b":1,"a":2}']]);
});

test("a database ignores the order of fields in the rows that it has inherited", async () => {
  let calls = 0;
  const tables = { rows: table<string, object>() };
  const previous = defineDurableMachine({
    tables,
    commands: {
      put: { apply: ({ rows }) => rows.put("key", ++calls === 1 ? { a: 1, b: 2 } : { b: 2, a: 1 }) },
    },
  });
  const machine = defineDatabase({ tables, commands: {}, previous });
  await using cluster = await testCluster({ machine, upgradeFrom: previous });
  await Object(cluster.node(1).commands).put();
  for (const id of [1, 2, 3]) await cluster.upgrade(id);
  await cluster.until(() => cluster.nodes.every((node) => node.machine.ledger.isDatabase));
  const restarted = await cluster.restart(1);
  const lists = await Promise.all(cluster.nodes.map(async (node) => linesOf(await node.machine.contents())));
  expect(lists).toEqual(Array(3).fill(['rows.get("key") = {"a":1,"b":2}']));
  expect(restarted.raft.isQuarantined).toBe(false);
});
