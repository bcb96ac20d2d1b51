// The mistakes that fail in a strict database, and of which any other warns.

import { describe, expect, test, vi } from "vitest";
import { defineDatabase, table, type WritableTables } from "../../../src/index.js";
import type { TableKey } from "../../../src/machine/tables/table-keys.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { testCluster } from "../../../src/testing.js";

const tables = {
  rows: table<TableKey, Record<"at" | "hash", string | Date | null>>()
    .index("byTime", ["at"], { nulls: "first" })
    .index("byHash", ["hash"], { unique: true, nulls: "omit" }),
};
type Rows = WritableTables<typeof tables>["rows"];

/** The first row has no time, and the others have the times 1, 2 and so on. */
async function start(strict: boolean, keys: readonly TableKey[]) {
  let handler: (rows: Rows) => unknown;
  const release = (strict: boolean) =>
    defineDatabase({
      ...(strict && { strict }),
      tables,
      commands: { run: { apply: ({ rows }) => handler(rows) } },
    });
  const warn = vi.fn();
  const cluster = await testCluster({
    size: 1,
    upgradeFrom: release(strict),
    machine: release(true),
    logger: { ...SILENT, warn },
  });
  const run = (next: typeof handler): Promise<unknown> => {
    handler = next;
    return cluster.node(1).commands.run();
  };
  await run((rows) =>
    keys.map((key, at) => rows.put(key, { at: at === 0 ? null : new Date(at), hash: null })),
  );
  return {
    run,
    warn,
    count: () => run((rows) => rows.count()),
    deployStrict: () => cluster.upgrade(1),
  };
}

const NUMBERS = [1, 2, 3];
const TUPLES = NUMBERS.map((number) => [1, number]);
const inTable =
  (...args: unknown[]) =>
  (rows: Rows) =>
    Object(rows).deleteBatch(...args);
const inIndex =
  (...args: unknown[]) =>
  (rows: Rows) =>
    Object(rows.index("byTime")).deleteBatch(...args);
const putHash = (key: number, hash: unknown) => (rows: Rows) => rows.put(key, Object({ hash }));

describe.each<[string, TableKey[], (rows: Rows) => unknown, RegExp, number]>([
  ["an undefined end", NUMBERS, inTable({ end: undefined }), /undefined end/, 0],
  ["an undefined start", NUMBERS, inTable({ start: undefined }), /undefined start/, 0],
  ["an undefined prefix", NUMBERS, inIndex({ prefix: undefined }), /undefined prefix/, 0],
  ["an undefined range", NUMBERS, inTable(undefined), /undefined range/, 0],
  ["a second argument", NUMBERS, inIndex({}, { limit: 1 }), /second argument/, 0],
  ["a number as text", NUMBERS, inTable({ end: "2" }), /end has another type/, 0],
  ["a bigint for a number", NUMBERS, inTable({ end: 2n }), /end has another type/, 0],
  ["a key in an array", NUMBERS, inTable({ end: [2] }), /end has another type/, 0],
  ["a number for a tuple", TUPLES, inTable({ start: 2 }), /start has another type/, 0],
  ["text late in a tuple", [[0, 1], ...TUPLES], inTable({ prefix: [], end: [1, "2"] }), /another type/, 0],
  ["a date as text", NUMBERS, inIndex({ end: ["1970"] }), /another type/, 0],
  ["an end without its prefix", TUPLES, inTable({ prefix: [1], end: [2] }), /does not begin/, 0],
  ["a start without its prefix", ["b1"], inTable({ prefix: "b", start: "2" }), /does not begin/, 0],
  ["bytes in a unique field", [], putHash(1, Buffer.of(1)), /byHash .* field hash/, 1],
  ["NaN in a unique field", [], putHash(1, Number.NaN), /byHash .* field hash/, 1],
])("%s", (_, keys, mistake, message, left) => {
  test("fails without effect if the database is strict, even if the handler catches the error", async () => {
    const { run, count } = await start(true, keys);
    await expect(run(mistake)).rejects.toThrow(message);
    await run((rows) => void expect(() => mistake(rows)).toThrow()).catch(() => {});
    expect(await count()).toBe(keys.length);
  });

  test("causes one warning otherwise", async () => {
    const { run, warn, count } = await start(false, keys);
    await run(mistake);
    await run(mistake);
    expect(await count()).toBe(left);
    expect(warn.mock.calls).toMatchObject([[{ table: "rows" }, expect.stringMatching(message)]]);
  });
});

test.each<[string, TableKey[], (rows: Rows) => unknown, number]>([
  ["no range", NUMBERS, inTable(), 3],
  ["other undefined options", NUMBERS, inTable({ after: undefined, limit: undefined }), 3],
  ["null rows, and a number for dates", NUMBERS, inIndex({ end: [2] }), 2],
  ["null as a bound", NUMBERS, inIndex({ start: [null] }), 3],
  ["other types outside the range", [1, "a", "c", [1]], inTable({ start: "", end: "b" }), 1],
  ["other types that decide nothing", TUPLES, inTable({ end: [2, "a"] }), 3],
  ["a key that is shorter than the bound", [[1]], inTable({ end: [1, "a"] }), 1],
  ["a bound with its prefix", TUPLES, inTable({ prefix: [1], end: [1, 3] }), 2],
  ["a bound that is longer than any key", [["a", 1]], inTable({ end: ["b".repeat(3_000), "c"] }), 1],
])("a strict deleteBatch accepts %s", async (_, keys, handler, deleted) => {
  const { run } = await start(true, keys);
  expect(await run(handler)).toBe(deleted);
});

test.each<[range: object, deleted: number, warnings: number]>([
  [{ end: [1, 2] }, 2, 1],
  [{ start: [1, 2] }, 3, 1],
  [{ prefix: [], end: [1, 2] }, 2, 0],
  [{ prefix: [], start: [1, 2] }, 3, 0],
  [{ prefix: [1], end: [1, 2] }, 1, 0],
  [{ start: [1], end: [1, 2] }, 1, 0],
  [{ end: [1] }, 1, 0],
])(
  "deleteBatch(%j) deletes %i rows, with %i warnings of a missing prefix",
  async (range, deleted, warnings) => {
    const { run, warn } = await start(true, [[0, 5], ...TUPLES, [2, 0]]);
    expect(await run(inTable(range))).toBe(deleted);
    await run(inTable(range));
    expect(warn.mock.calls).toMatchObject(
      Array(warnings).fill([{ table: "rows" }, expect.stringContaining("no prefix")]),
    );
  },
);

test("a strict release can correct and delete the rows that it would refuse", async () => {
  const { run, count, deployStrict } = await start(false, []);
  for (const key of NUMBERS) await run(putHash(key, Buffer.of(1)));
  await deployStrict();
  await expect(run(putHash(1, Buffer.of(2)))).rejects.toThrow("byHash");
  await run((rows) => [putHash(1, "01")(rows), rows.delete(2), rows.deleteBatch({ start: 3 })]);
  expect(await count()).toBe(1);
});

test.each([
  [true, 100],
  [false, 150],
])("with strict: %s, a batch in a test cluster deletes %i of 150 rows", async (strict, deleted) => {
  const { run } = await start(strict, [...Array(150).keys()]);
  expect(await run(inTable())).toBe(deleted);
});

test("strict must be a boolean", () => {
  expect(() => defineDatabase(Object({ strict: "no", tables, commands: {} }))).toThrow("true or false");
});
