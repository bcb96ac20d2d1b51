// A range returns all of its rows and no others, or fails.

import { expect, test } from "vitest";
import { z } from "zod";
import { REQUEST_MARK } from "../../../src/database/engine/requests/proposals.js";
import { encodeCommand } from "../../../src/database/ledger/entry-format.js";
import type { TableKey } from "../../../src/database/tables/table-keys.js";
import { defineDatabase, type IndexOptions, table } from "../../../src/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { testCluster } from "../../../src/testing.js";

type Row = [TableKey, unknown];

/** Without options, the release has no index. */
function release(options?: IndexOptions) {
  const plain = table<TableKey, unknown>();
  const rows = plain.index("byTenant", ["tenant", "at"], options);
  return defineDatabase({
    tables: { rows: options === undefined ? (Object(plain) as typeof rows) : rows },
    commands: {
      put: {
        input: z.custom<Row[]>(),
        apply: ({ rows }, given) => given.map(([key, value]) => rows.put(key, value)),
      },
      eraseKeys: { input: z.custom<object>(), apply: ({ rows }, range) => rows.deleteBatch(range) },
      erase: {
        input: z.custom<object>(),
        apply: ({ rows }, range) => rows.index("byTenant").deleteBatch(range),
      },
    },
    queries: {
      count: ({ rows }, range: object) => rows.index("byTenant").count(range),
      page(
        { rows },
        { isIndex, ...range }: { readonly isIndex?: boolean; readonly [option: string]: unknown },
      ) {
        const source = isIndex === true ? rows.index("byTenant") : rows;
        return Array.from(source.range(Object(range)), (row) => ({
          key: row[0],
          cursor: source.cursor(row),
        }));
      },
    },
    views: {
      select: (selection: object) => ({ rows: selection }),
      ofTenant: (tenant: string) => ({ rows: { ...(options && { index: "byTenant" }), prefix: [tenant] } }),
    },
  });
}

/** The rows are older than the index. */
async function start(rows: Row[], options: IndexOptions = {}, upgradeFrom = release()) {
  const cluster = await testCluster({ size: 1, upgradeFrom, machine: release(options), logger: SILENT });
  await cluster.node(1).commands.put(rows);
  return { cluster, node: await cluster.upgrade(1) };
}

const LONG = "t".repeat(1_000);
const rowsWith = (tenant: string, at: unknown): Row[] => [
  [1, { tenant, at }],
  [2, { tenant, at: 5 }],
  [3, { tenant: `${tenant}z`, at: 5 }],
  [4, { at: 5 }],
];

test.each<[string, string, unknown, IndexOptions, IndexOptions | undefined]>([
  ["a null", "a", null, {}, undefined],
  ["a null after a long value", LONG, null, {}, undefined],
  ["a null in a unique index", "a", null, { unique: true }, { unique: true }],
  ["NaN", "a", Number.NaN, { nulls: "first" }, undefined],
  ["an object that the index used to omit", "a", {}, {}, { nulls: "omit" }],
])(
  "only the ranges that span a row with %s fail, until it is corrected",
  async (_, tenant, at, options, earlier) => {
    const { node } = await start(rowsWith(tenant, at), options, release(earlier));
    const { commands, queries } = node;
    for (const range of [{}, { prefix: [tenant] }, { prefix: [], end: [`${tenant}z`, 0] }]) {
      await expect(queries.count(range)).rejects.toThrow("would miss the row 1");
      await expect(commands.erase(range)).rejects.toThrow("would miss the row 1");
    }
    for (const range of [
      { prefix: [`${tenant}z`] },
      { prefix: [tenant, 5] },
      { prefix: [tenant], start: [tenant, 0] },
      { prefix: [tenant], end: [tenant, 9] },
    ])
      expect(await queries.count(range)).toBe(1);
    await commands.put([[1, { tenant, at: 1 }]]);
    expect(await queries.count({ prefix: [tenant] })).toBe(2);
  },
);

test("until the omitted rows are found, only the ranges that could span one wait", async () => {
  const upgradeFrom = release({ nulls: "omit" });
  const cluster = await testCluster({ size: 3, upgradeFrom, machine: release({}), logger: SILENT });
  await cluster.node(1).commands.put(rowsWith("a", null));
  await cluster.tick(5);
  // Without a majority, the search cannot begin.
  cluster.partition([1], [2, 3]);
  const { queries } = await cluster.upgrade(1);
  const stale = { consistency: "serializable", deadlineMs: 1_000 } as const;
  for (const range of [
    { prefix: ["a", 5] },
    { prefix: ["a"], start: ["a", 0] },
    { prefix: ["a"], end: ["a", new Date(9)] },
    { start: ["a", 0], end: ["a", 9] },
  ])
    expect(await queries.count(range, stale)).toBe(1);
  for (const range of [
    {},
    { prefix: ["a"] },
    { prefix: ["a"], start: ["a"] },
    { prefix: ["a"], start: ["a", 0n] },
    { prefix: [], end: ["az", 9] },
    { start: ["0", 0], end: ["az", 9] },
  ])
    await expect(queries.count(range, stale)).rejects.toThrow("still being built");
});

test("while a member has version 0.14.0, a range that may span an omitted row waits until it is upgraded", async () => {
  const machine = release({ unique: true });
  const cluster = await testCluster({ size: 3, machine, logger: SILENT });
  await cluster.node(1).commands.put(rowsWith("c", 1));
  await cluster.tick(20);
  cluster.crash(3);
  const { raft, commands } = await cluster.leader();
  const id = { session: "s".repeat(16), sequence: 1n, finishedBelow: 1n, knownRevision: raft.commit };
  const declaration = JSON.stringify({ member: "3", indexes: [], backfills: ["old"] });
  await cluster.run(
    raft.propose(encodeCommand({ ...id, parsedBy: REQUEST_MARK }, 0, "", "(declare)", declaration)),
  );
  await commands.put([[10, { tenant: "a" }]]);
  const { queries } = cluster.node(1);
  await expect(queries.count({ prefix: ["a"] })).rejects.toThrow("a version before 0.15.0: upgrade it");
  await cluster.restart(3);
  await expect(queries.count({ prefix: ["a"] })).rejects.toThrow("would miss the row 10");
  expect(await queries.count({ prefix: ["c"] })).toBe(2);
});

test("each index of a table finds its own omitted rows", async () => {
  const withNulls = (options: IndexOptions) =>
    defineDatabase({
      tables: {
        rows: table<number, unknown>()
          .index("a", ["tenant", "a"], options)
          .index("b", ["tenant", "b"], options),
      },
      commands: {
        fill: {
          input: z.number(),
          apply({ rows }, count) {
            for (let key = 0; key < count; key += 1)
              rows.put(key, { tenant: key, a: key === 1 ? null : 0, b: key === 2_099 ? null : 0 });
          },
        },
      },
      queries: {
        count: ({ rows }, [name, tenant]: ["a" | "b", number]) =>
          rows.index(name).count({ prefix: [tenant] }),
      },
    });
  const upgradeFrom = withNulls({ nulls: "omit" });
  const cluster = await testCluster({ size: 1, upgradeFrom, machine: withNulls({}), logger: SILENT });
  await cluster.node(1).commands.fill(2_100);
  const { queries } = await cluster.upgrade(1);
  await expect(queries.count(["b", 2_099])).rejects.toThrow("would miss the row 2099");
  await expect(queries.count(["a", 1])).rejects.toThrow("would miss the row 1");
  expect([await queries.count(["a", 2_099]), await queries.count(["b", 1])]).toEqual([1, 1]);
});

test("a lower bound does not miss a bigint beyond 64 bits", async () => {
  const { node } = await start(rowsWith("a", 2n ** 70n));
  await expect(node.queries.count({ prefix: ["a"], start: ["a", 1n] })).rejects.toThrow(
    "would miss the row 1",
  );
});

test.each([
  ["first", 2],
  ["omit", 1],
] as const)("with nulls: %s, a tenant with a null has %i rows", async (nulls, count) => {
  const { node } = await start(rowsWith("a", null), { nulls });
  expect(await node.queries.count({ prefix: ["a"] })).toBe(count);
});

test("a view fails once it spans a row that its index cannot hold", async () => {
  const { cluster, node } = await start([[2, { tenant: "a", at: 5 }]], { unique: true });
  const view = await node.views.ofTenant("a");
  await node.commands.put([[3, { tenant: "b" }]]);
  await cluster.tick(2);
  expect(view.tables.rows.size).toBe(1);
  await node.commands.put([[1, { tenant: "a" }]]);
  await cluster.tick(2);
  expect(() => view.tables).toThrow("would miss the row 1");
  await expect(node.views.ofTenant("a")).rejects.toThrow("would miss the row 1");
});

const MIXED = [1, 2n, "1", new Date(3).toJSON(), [1, "1"]].map(
  (key, at): Row => [key, { tenant: "a", at: [new Date(3), 1, "1", 2n, new Date(3).toJSON()][at] }],
);

test.each([false, true])("cursors in URLs page through mixed types (in an index: %s)", async (isIndex) => {
  const { queries } = (await start(MIXED)).node;
  for (const reverse of [false, true]) {
    const all = await queries.page({ isIndex, reverse });
    for (const [at, { cursor }] of all.entries()) {
      const after = new URL(`http://localhost/?after=${cursor}`).searchParams.get("after");
      expect(await queries.page({ isIndex, reverse, after })).toEqual(all.slice(at + 1));
    }
  }
});

test("a cursor is refused if it is cut, or belongs to another order", async () => {
  const { queries } = (await start(MIXED)).node;
  const [{ cursor } = expect.fail()] = await queries.page({});
  await expect(queries.page({ after: cursor.slice(0, -2) })).rejects.toThrow("cursor(row) of rows");
  await expect(queries.page({ isIndex: true, after: cursor })).rejects.toThrow(
    "cursor(row) of rows(tenant, at)",
  );
});

test("a cursor is refused as a bound, and in a command if it is damaged", async () => {
  const { commands, queries } = (await start(MIXED)).node;
  const [{ cursor } = expect.fail()] = await queries.page({});
  for (const range of [{ start: cursor }, { end: cursor }])
    await expect(queries.page(range)).rejects.toThrow("pass it as after");
  await expect(commands.eraseKeys({ after: cursor.slice(1) })).rejects.toThrow("cursor(row) of rows");
  expect(await queries.page({})).toHaveLength(MIXED.length);
});

test.each([
  "2027-01-08",
  "2027-01-08T17:20",
  "2027-01-08 17:20:00+01",
  "Fri Jan 08 2027 17:20:00 GMT+0100 (Central European Standard Time)",
  "Fri, 08 Jan 2027 17:20:00 GMT",
  ".5",
  "+5",
  "1E3",
])("the bound %j is refused only where no row has a string", async (text) => {
  const { node } = await start(rowsWith("a", 1));
  const range = { prefix: ["a"], end: ["a", text] };
  await expect(node.queries.count(range)).rejects.toThrow("end has the string");
  await node.commands.put([[5, { tenant: "a", at: "text" }]]);
  expect(await node.queries.count(range)).toBe(2);
});

test.each<[Record<string, unknown>, string]>([
  [{ after: ["1"] }, "after has the string"],
  [{ start: "1" }, "start has the string"],
  [{ prefix: ["1"] }, "prefix has the string"],
  [{ isIndex: true, after: [1, { tenant: "a", at: "5" }] }, "after has the string"],
  [{ isIndex: true, prefix: ["a"], end: ["a", new Date(9).toJSON()] }, "end has the string"],
  [{ start: [1, 1] }, "but no prefix"],
  [{ isIndex: true, end: ["a", 9] }, "but no prefix"],
])("the range %j is refused", async (range, message) => {
  const { node } = await start([...rowsWith("a", 1), [[1, 2], {}]]);
  await expect(node.queries.page(range)).rejects.toThrow(message);
  if (!("isIndex" in range || "after" in range))
    await expect(node.scan("rows", Object(range))).rejects.toThrow(message);
  if ("after" in range) return;
  const { isIndex, ...bounds } = range;
  const opening = node.views.select(isIndex === true ? { ...bounds, index: "byTenant" } : bounds);
  await expect(opening).rejects.toThrow(message);
  await expect(opening).rejects.toMatchObject({ code: "invalidArgument" });
});

test.each<[object, Row]>([
  [{ key: "2" }, [2, {}]],
  [{ key: ["a", "2"] }, [["a", 2], {}]],
  [{ prefix: ["1"] }, [[1, 2], {}]],
  [{ index: "byTenant", prefix: ["1"] }, [2, { tenant: 1, at: 5 }]],
  [{ index: "byTenant", prefix: ["a"], start: ["a", "2027-01-08"] }, [2, { tenant: "a", at: new Date(9) }]],
])("the view %j fails once a row shows that its string has lost its type", async (selection, row) => {
  const { cluster, node } = await start([]);
  const view = await node.views.select(selection);
  await node.commands.put([row]);
  await cluster.tick(2);
  expect(() => view.tables).toThrow("where rows have another type");
  await expect(node.views.select(selection)).rejects.toThrow("where rows have another type");
});

test.each([1n, "1"])("a view follows the rows with the prefix %o", async (tenant) => {
  const { cluster, node } = await start([]);
  const view = await node.views.select({ prefix: [tenant] });
  await node.commands.put([[[tenant, 2], {}]]);
  await cluster.tick(2);
  expect(view.tables.rows.size).toBe(1);
});
