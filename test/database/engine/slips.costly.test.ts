// The slips in a handler that would delete or hide rows, and therefore fail.

import { expect, test } from "vitest";
import type { TableKey } from "../../../src/database/tables/table-keys.js";
import { defineDatabase, table, type WritableTables } from "../../../src/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { testCluster } from "../../../src/testing.js";

const tables = {
  rows: table<TableKey, Record<"at" | "hash", string | Date | null>>()
    .index("byTime", ["at"], { nulls: "first" })
    .index("byHash", ["hash"], { unique: true, nulls: "omit" }),
};
type Rows = WritableTables<typeof tables>["rows"];

/** The first row has no time, and the others have the times 1, 2 and so on. */
async function start(keys: readonly TableKey[]) {
  let handler: (rows: Rows) => unknown;
  const machine = defineDatabase({ tables, commands: { run: { apply: ({ rows }) => handler(rows) } } });
  const cluster = await testCluster({ size: 1, machine, logger: SILENT });
  const run = (next: typeof handler): Promise<unknown> => {
    handler = next;
    return cluster.node(1).commands.run();
  };
  await run((rows) =>
    keys.map((key, at) => rows.put(key, { at: at === 0 ? null : new Date(at), hash: null })),
  );
  return { run, count: () => run((rows) => rows.count()) };
}

const NUMBERS = [1, 2, 3];
const TUPLES = NUMBERS.map((number) => [1, number]);
const TENANTS = [[0, 5], ...TUPLES, [2, 0]];
const inTable =
  (...args: unknown[]) =>
  (rows: Rows) =>
    Object(rows).deleteBatch(...args);
const inIndex =
  (...args: unknown[]) =>
  (rows: Rows) =>
    Object(rows.index("byTime")).deleteBatch(...args);
const deleteIn = (range: object) => (rows: Rows) => {
  for (const [key] of [...rows.range(range)]) rows.delete(key);
};
const deleteInIndex = (range: object) => (rows: Rows) => {
  for (const [key] of rows.index("byTime").range(range)) rows.delete(key);
};
const putHash = (key: number, hash: unknown) => (rows: Rows) => rows.put(key, Object({ hash }));

test.each<[string, TableKey[], (rows: Rows) => unknown, RegExp]>([
  ["an undefined end", NUMBERS, inTable({ end: undefined }), /undefined end/],
  ["an undefined start", NUMBERS, inTable({ start: undefined }), /undefined start/],
  ["an undefined prefix", NUMBERS, inIndex({ prefix: undefined }), /undefined prefix/],
  ["an undefined range", NUMBERS, inTable(undefined), /undefined range/],
  ["a second argument", NUMBERS, inIndex({}, { limit: 1 }), /second argument/],
  ["a number as text", NUMBERS, inTable({ end: "2" }), /end has the string "2"/],
  ["a bigint for a number", NUMBERS, inTable({ end: 2n }), /end has another type/],
  ["a key in an array", NUMBERS, inTable({ end: [2] }), /end has another type/],
  ["a number for a tuple", TUPLES, inTable({ start: 2 }), /start has another type/],
  ["text late in a tuple", [[0, 1], ...TUPLES], inTable({ prefix: [], end: [1, "2"] }), /another type/],
  ["a date as text", NUMBERS, inIndex({ end: ["1970"] }), /another type/],
  ["an end without its prefix", TUPLES, inTable({ prefix: [1], end: [2] }), /does not begin/],
  ["a start without its prefix", ["b1"], inTable({ prefix: "b", start: "2" }), /does not begin/],
  ["an end of several values without a prefix", TUPLES, inTable({ end: [1, 2] }), /no prefix/],
  ["a start of several values without a prefix", TUPLES, inTable({ start: [1, 2] }), /no prefix/],
  ["a loop up to an undefined end", NUMBERS, deleteIn({ end: undefined }), /end is undefined/],
  [
    "a loop down to an undefined start",
    NUMBERS,
    deleteInIndex({ start: undefined, reverse: true }),
    /with reverse/,
  ],
  [
    "a range with an undefined prefix",
    NUMBERS,
    deleteIn({ prefix: undefined }),
    /range has an undefined prefix/,
  ],
  [
    "a count with an undefined prefix",
    NUMBERS,
    (rows) => rows.count(Object({ prefix: undefined })),
    /count has an undefined prefix/,
  ],
  ["bytes in a unique field", [], putHash(1, Buffer.of(1)), /byHash .* field hash/],
  ["NaN in a unique field", [], putHash(1, Number.NaN), /byHash .* field hash/],
])("%s fails without effect, even if the handler catches the error", async (_, keys, mistake, message) => {
  const { run, count } = await start(keys);
  await expect(run(mistake)).rejects.toThrow(message);
  await run((rows) => void expect(() => mistake(rows)).toThrow()).catch(() => {});
  expect(await count()).toBe(keys.length);
});

test.each<[string, TableKey[], (rows: Rows) => unknown, number]>([
  ["no range", NUMBERS, inTable(), 3],
  ["other undefined options", NUMBERS, inTable({ after: undefined, limit: undefined }), 3],
  ["null rows, and a number for dates", NUMBERS, inIndex({ end: [2] }), 2],
  ["null as a bound", NUMBERS, inIndex({ start: [null] }), 3],
  ["other types outside the range", [1, "a", "c", [1]], inTable({ start: "", end: "b" }), 1],
  ["other types that decide nothing", TUPLES, inTable({ prefix: [], end: [2, "a"] }), 3],
  ["a key that is shorter than the bound", [[1]], inTable({ prefix: [], end: [1, "a"] }), 1],
  ["a bound with its prefix", TUPLES, inTable({ prefix: [1], end: [1, 3] }), 2],
  [
    "a bound that is longer than any key",
    [["a", 1]],
    inTable({ prefix: [], end: ["b".repeat(3_000), "c"] }),
    1,
  ],
  ["an empty prefix and an end", TENANTS, inTable({ prefix: [], end: [1, 2] }), 2],
  ["an empty prefix and a start", TENANTS, inTable({ prefix: [], start: [1, 2] }), 3],
  ["both bounds without a prefix", TENANTS, inTable({ start: [1], end: [1, 2] }), 1],
  ["an end of one value without a prefix", TENANTS, inTable({ end: [1] }), 1],
])("deleteBatch accepts %s", async (_, keys, handler, deleted) => {
  const { run } = await start(keys);
  expect(await run(handler)).toBe(deleted);
});

test.each<[string, (rows: Rows) => unknown, number]>([
  ["delete its first page", deleteIn({ start: undefined, limit: 2 }), 1],
  ["delete its last page", deleteInIndex({ end: undefined, reverse: true, limit: 2 }), 1],
  [
    "delete a row that an open range has not yielded",
    (rows) => [[...rows.range({ end: undefined, limit: 1 })], rows.delete(3)],
    2,
  ],
])("a handler may %s", async (_, handler, left) => {
  const { run, count } = await start(NUMBERS);
  await run((rows) => [...rows.range({ end: undefined })].length);
  await run(handler);
  expect(await count()).toBe(left);
});

test("a batch in a test cluster deletes 100 of 150 rows", async () => {
  const { run } = await start([...Array(150).keys()]);
  expect(await run(inTable())).toBe(100);
});

test.each([true, false])("a program that passes strict: %s runs, and its slips fail", async (strict) => {
  const apply = ({ rows }: { rows: Rows }): unknown => inTable({ end: undefined })(rows);
  const machine = defineDatabase({ strict, tables, commands: { prune: { apply } } });
  const cluster = await testCluster({ size: 1, machine, logger: SILENT });
  await expect(cluster.node(1).commands.prune()).rejects.toThrow("undefined end");
});
