import { copyFileSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { open } from "lmdb";
import { expect, expectTypeOf, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { ChangeHistory } from "../../../src/database/feed/change-history.js";
import {
  defineDurableMachine,
  defineMachine,
  openMachine,
  type TableRangeOptions,
  table,
} from "../../../src/database/index.js";
import type { StateRecord } from "../../../src/database/records.js";
import { BufferedRecords } from "../../../src/database/state/buffered-records.js";
import { DurableBackend } from "../../../src/database/state/durable-backend.js";
import { type FilePin, LmdbRecordStore, MovingPin } from "../../../src/database/state/lmdb-record-store.js";
import { MemoryRecordStore } from "../../../src/database/state/memory-record-store.js";
import type { KeyPart } from "../../../src/database/tables/table-keys.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { rowChecksum } from "../../../src/raft/storage/state/row-checksum.js";
import type { Logger } from "../../../src/util/logger.js";
import { propertyRuns } from "../../support/property.js";
import { storedFiles } from "../../support/stored-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { applyEntry, copyState, inChunks, snapshotOf, standalone } from "../support.js";

const FILE = "machine.mdb";

const machine = defineDurableMachine({
  // The records of the change history depend on when they were flushed, and these tests compare snapshots.
  changeHistory: { maxChanges: 0 },
  tables: {
    items: table<number, string>(),
    item: table<readonly KeyPart[], null>(),
    names: table<string, null>(),
    offsets: table<[string, number], bigint>(),
  },
  commands: {
    write: {
      input: z.object({
        changes: z.array(z.tuple([z.number(), z.string().nullable()])),
        undo: z.boolean().default(false),
      }),
      apply({ items }, { changes, undo }, { reject }) {
        for (const [key, value] of changes) value === null ? items.delete(key) : items.put(key, value);
        return undo ? reject("undone") : undefined;
      },
    },
    fill: {
      input: z.number(),
      apply({ items }, count) {
        for (let key = 0; key < count; key += 1) items.put(key, `value ${key}`.padEnd(1_000));
      },
    },
    clear: {
      input: z.number(),
      apply({ items }, start) {
        for (const [key] of items.range({ start })) items.delete(key);
      },
    },
    count: {
      input: z.custom<{ options: TableRangeOptions<number> }>(),
      apply: ({ items }, { options }) => [...items.range(options)].length,
    },
    prune: {
      input: z.custom<TableRangeOptions<number>>(),
      apply({ items }, options) {
        for (const [key] of items.range(options)) items.delete(key);
      },
    },
    shift: {
      apply({ items }) {
        const seen = [];
        for (const [key] of items.range()) {
          seen.push(key);
          items.delete(key + 1);
          if (key === 0) items.put(2.5, "added");
        }
        return seen;
      },
    },
    sort: {
      input: z.custom<KeyPart[][]>(),
      apply({ item }, keys, { reject }) {
        for (const key of keys) item.put(key, null);
        return reject(
          "sorted",
          "",
          [...item.range()].map(([key]) => key),
        );
      },
    },
    name: { input: z.string(), apply: ({ names }, name) => names.put(name, null) },
    offset: { input: z.tuple([z.string(), z.number()]), apply: ({ offsets }, key) => offsets.put(key, 1n) },
  },
  queries: {
    get: ({ items }, key: number) => items.get(key),
    range: ({ items }, options: TableRangeOptions<number> | undefined) => [...items.range(options)],
    names: ({ names }, prefix: string) => [...names.range({ prefix })].map(([name]) => name),
    offsets: ({ offsets }, topic: string) => [...offsets.range({ prefix: [topic] })].map(([key]) => key),
    cheat: ({ items }) => Reflect.get(items, "put").call(items, 1, "x"),
  },
});

const key = fc.integer({ min: -8, max: 8 });
const step = fc.record({
  changes: fc.array(fc.tuple(key, fc.option(fc.string({ maxLength: 2 }), { freq: 3 })), { maxLength: 8 }),
  undo: fc.boolean(),
  after: fc.constantFrom("nothing", "nothing", "flushing", "flushed", "restore"),
  range: fc.record({ start: key, end: key, reverse: fc.boolean(), limit: fc.nat(9) }, { requiredKeys: [] }),
});

test.each([
  ["LMDB", temporaryFolder, 25],
  ["memory", () => undefined, 100],
])("tables in %s behave like a sorted map, whether or not changes are flushed", async (_, folder, runs) => {
  const { commands, queries, stateMachine } = await standalone(machine, { dir: folder() });
  const model = new Map<number, string>();
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 6 }), async (steps) => {
      for (const { changes, undo, after, range } of steps) {
        await commands.write({ changes, undo }).catch((error) => expect(error.code).toBe("undone"));
        for (const [at, value] of undo ? [] : changes)
          value === null ? model.delete(at) : model.set(at, value);
        const flushed = after === "nothing" ? undefined : snapshotOf(stateMachine);
        if (after === "flushed" || after === "restore") await flushed;
        if (after === "restore") await copyState(stateMachine, stateMachine);
        await Promise.resolve();
        const { start = -99, end = 99, reverse, limit } = range;
        const expected = [...model]
          .filter(([at]) => at >= start && at < end)
          .sort(([a], [b]) => (reverse ? b - a : a - b));
        expect(await queries.range(range)).toEqual(expected.slice(0, limit));
        expect(await queries.get(start)).toBe(model.get(start));
        await flushed;
      }
    }),
    { ...propertyRuns(runs), endOnFailure: true },
  );
});

test("ranges and counts stay correct while many deleted records wait in the buffer", async () => {
  const name = (at: number): string => `t${String(at).padStart(2, "0")}`;
  const change = fc.tuple(fc.nat(40), fc.nat(12), fc.boolean(), fc.nat(40), fc.nat(40), fc.boolean());
  await fc.assert(
    fc.property(fc.array(change, { maxLength: 30 }), (changes) => {
      const records = new BufferedRecords(new MemoryRecordStore());
      const model = new Set([3, 4, 5, 17, 30, 31].map(name));
      void records.store.write(
        [...model].map((key) => [key, ""]),
        1n,
      );
      for (const [from, count, isPut, low, high, reverse] of changes) {
        for (let at = from; at <= from + (isPut ? count % 3 : count); at += 1) {
          records.set(name(at), isPut ? "" : undefined);
          void (isPut ? model.add(name(at)) : model.delete(name(at)));
        }
        const [start, end] = [name(Math.min(low, high)), name(Math.max(low, high))];
        const expected = [...model].filter((key) => key >= start && key < end).sort();
        expect(records.count({ start, end }, count)).toBe(Math.min(count, expected.length));
        const found = [...records.range({ start, end, reverse })].map(([key]) => key);
        expect((reverse ? found.reverse() : found).join()).toBe(expected.join());
      }
    }),
    propertyRuns(300),
  );
});

test.each([false, true])(
  "taking the head of a table reads each record only a few times (reverse: %s)",
  async (reverse) => {
    const store = new MemoryRecordStore();
    await store.write(
      Array.from({ length: 2_000 }, (_, at) => [`t${1_000 + at}`, ""]),
      1n,
    );
    const scan = vi.spyOn(store, "scan");
    const records = new BufferedRecords(store);
    for (let taken = 0; taken < 2_000; taken += 1) {
      const [[key] = [""]] = records.range({ start: "t", end: "u", reverse });
      expect(key).toBe(`t${reverse ? 2_999 - taken : 1_000 + taken}`);
      records.set(key, undefined);
    }
    expect(scan.mock.results.flatMap(({ value }) => value).length).toBeLessThan(50 * 2_000);
  },
);

test("counting at the head of a queue looks each deleted record up only a few times", async () => {
  const store = new MemoryRecordStore();
  const keys = Array.from({ length: 200 }, (_, at) => `t${1_000 + at}`);
  await store.write(
    keys.map((key) => [key, ""]),
    1n,
  );
  const has = vi.spyOn(store, "has");
  const records = new BufferedRecords(store);
  for (const key of keys) {
    expect(records.count({ start: "t", end: "u" }, 1)).toBe(1);
    records.set(key, undefined);
  }
  expect(has.mock.calls.length).toBeLessThan(5 * keys.length);
});

function compareKeys(a: readonly KeyPart[], b: readonly KeyPart[]): number {
  const rank = (part: KeyPart) => ["number", "bigint", "string"].indexOf(typeof part);
  for (const [at, x] of a.entries()) {
    const y = b[at];
    if (y === undefined) return 1;
    const isText = typeof x === "string" && typeof y === "string";
    const order =
      rank(x) - rank(y) || (isText ? Buffer.from(x).compare(Buffer.from(y)) : Number(x > y) - Number(x < y));
    if (order !== 0) return order;
  }
  return a.length - b.length;
}

test("keys come back unchanged and in order", async () => {
  const { commands } = await standalone(machine);
  const text = fc.string({
    unit: fc.constantFrom("\0", "\x01", "\x02", "a", "é", "\uffff", "😀"),
    maxLength: 4,
  });
  const part = fc.oneof(
    text,
    fc.double({ noNaN: true }).map((n) => n + 0),
    fc.bigInt({ min: -(2n ** 64n), max: 2n ** 64n - 1n }),
  );
  const keys = fc.uniqueArray(fc.array(part, { maxLength: 3 }), {
    comparator: (a, b) => compareKeys(a, b) === 0,
    maxLength: 12,
  });
  await fc.assert(
    fc.property(keys, async (given) => {
      await expect(commands.sort(given)).rejects.toMatchObject({ details: given.toSorted(compareKeys) });
    }),
    propertyRuns(200),
  );
});

test("a prefix selects the beginning of a string, or whole elements of a tuple", async () => {
  const { commands, queries } = await standalone(machine);
  for (const name of ["a", "ab", "a\0", "b"]) {
    await commands.name(name);
    await commands.offset([name, 1]);
  }
  expect(await queries.names("a")).toEqual(["a", "a\0", "ab"]);
  expect(await queries.offsets("a")).toEqual([["a", 1]]);
  expectTypeOf(queries.offsets).returns.toEqualTypeOf<Promise<[string, number][]>>();
});

test("a range sees changes that are made while it is iterated", async () => {
  const { commands, stateMachine } = await standalone(machine, { dir: temporaryFolder() });
  await commands.fill(6);
  await snapshotOf(stateMachine);
  expect(await commands.shift()).toEqual([0, 2, 2.5, 4]);
});

test.each([1, "yes", {}])("reverse: %j reverses the flushed and the buffered rows alike", async (reverse) => {
  const { commands, queries, stateMachine } = await standalone(machine, { dir: temporaryFolder() });
  const write = (...keys: number[]) => commands.write({ changes: keys.map((key) => [key, ""]) });
  await write(1, 3, 5);
  await snapshotOf(stateMachine);
  await write(2, 4);
  const rows = await queries.range(Object({ reverse }));
  expect(rows.map(([key]) => key)).toEqual([5, 4, 3, 2, 1]);
});

test.each<[unknown, string]>([
  ["ada/", "got a string"],
  [["ada"], "got an array"],
  [{ prefx: 1 }, 'no option "prefx"'],
  [{ prefix: undefined }, "undefined prefix"],
])(
  "range(%o) fails, except in a handler of an earlier format, whose log must replay",
  async (options, problem) => {
    const current = await standalone(machine);
    await expect(current.commands.count(Object({ options }))).rejects.toThrow(problem);
    const warn = vi.fn<Logger["warn"]>();
    const { commands, queries } = await standalone(machine, { logger: { ...SILENT, warn }, format: 4 });
    await commands.fill(2);
    await queries.range({ start: undefined, end: 1, reverse: true, limit: 1 });
    await expect(Reflect.apply(queries.range, undefined, [options])).rejects.toThrow(problem);
    expect(warn).not.toHaveBeenCalled();
    for (let call = 0; call < 2; call += 1) expect(await commands.count(Object({ options }))).toBe(2);
    expect(warn).toHaveBeenCalledExactlyOnceWith(
      { table: "items", needsAction: true },
      expect.stringContaining(problem),
    );
  },
);

test("a lone tuple bound needs its prefix, except in a handler of an earlier format", async () => {
  const options = { start: ["ada", 1] };
  const current = await standalone(machine);
  await expect(current.commands.count(Object({ options }))).rejects.toThrow("but no prefix");
  expect(await current.commands.count(Object({ options: { ...options, prefix: [] } }))).toBe(0);
  const earlier = await standalone(machine, { format: 7 });
  expect(await earlier.commands.count(Object({ options }))).toBe(0);
  await expect(earlier.queries.range(Object(options))).rejects.toThrow("but no prefix");
});

test("a handler cannot delete up to an undefined bound, except in an earlier format", async () => {
  const { commands, queries } = await standalone(machine);
  await commands.fill(3);
  await expect(commands.prune({ end: undefined })).rejects.toThrow("end is undefined");
  await commands.count({ options: { end: undefined } });
  await commands.prune({ start: undefined, limit: 1 });
  expect(await queries.range()).toHaveLength(2);
  const earlier = await standalone(machine, { format: 4 });
  await earlier.commands.fill(3);
  await earlier.commands.prune({ end: undefined });
  expect(await earlier.queries.range()).toEqual([]);
});

test("the feed of a machine that is no database refuses to select tables", async () => {
  const replica = await standalone(machine);
  expect(() => replica.changes({ tables: ["items"] })).toThrow("needs a machine from defineDatabase");
});

test("the file reuses its pages after lmdb has thrown in a scan", async () => {
  const dir = temporaryFolder();
  const store = await LmdbRecordStore.open(dir);
  onTestFinished(() => store.close());
  const value = "x".repeat(100_000);
  for (let index = 1n; index <= 20n; index += 1n) {
    expect(() => store.scan({ start: "t".repeat(2_000), end: undefined }, 1)).toThrow(RangeError);
    await store.write([["t", value]], index);
  }
  expect(statSync(join(dir, FILE)).size).toBeLessThan(10 * value.length);
});

test("a file of a later format is refused, with the advice to start a newer version", async () => {
  const dir = temporaryFolder();
  const text = Buffer.from(JSON.stringify({ format: 2, appliedIndex: "7" }));
  const checksum = Buffer.alloc(4);
  checksum.writeUInt32BE(rowChecksum("about", text));
  const file = open(join(dir, FILE), { keyEncoding: "binary", encoding: "binary", overlappingSync: false });
  await file.put(Buffer.from("about"), Buffer.concat([text, checksum]));
  await file.close();
  await expect(LmdbRecordStore.open(dir)).rejects.toThrow(/has format 2.*newer version/s);
});

test("commands that add no row still wait for a write that hangs", async () => {
  const store = await LmdbRecordStore.open(temporaryFolder());
  onTestFinished(() => store.close());
  vi.spyOn(store, "write").mockReturnValue(new Promise(() => {}));
  const backend = new DurableBackend(() => ({}), store, new ChangeHistory(machine.changeHistory), SILENT);
  const entry = { kind: "command", timeMs: 1, name: "nothing", payload: Buffer.alloc(0) } as const;
  for (let index = 1n; index <= 200_000n && backend.whenWritable() === undefined; index += 1n) {
    const id = { session: "s", sequence: index, finishedBelow: index, knownRevision: 0n };
    const keyed = { ...entry, id, idempotencyKey: `key ${index}`, fingerprint: "", parsedBy: undefined };
    backend.ledger.once(keyed, index, () => "");
    backend.advance(index);
  }
  expect(backend.appliedIndex).toBeLessThan(200_000n);
});

/** Opens a store with 500 records, one or two to a page. */
async function filledStore() {
  const store = await LmdbRecordStore.open(temporaryFolder());
  onTestFinished(() => store.close());
  const records = Array.from({ length: 500 }, (_, at) => [`t${1_000 + 2 * at}`, "x".repeat(1_500)] as const);
  await store.write(records, 1n);
  return { store, records };
}

test("a pin yields the records of its moment, whatever is written while it is read", async () => {
  const { store } = await filledStore();
  const key = fc.integer({ min: 990, max: 2_010 }).map((at) => `t${at}`);
  const changes = fc.array(fc.tuple(key, fc.option(fc.string(), { nil: undefined, freq: 2 })), {
    size: "medium",
  });
  const steps = fc.array(fc.record({ reads: fc.nat(200), changes }), { minLength: 2, maxLength: 5 });
  const property = fc.property(key, steps, async (start, drawn) => {
    const before = store.pin(start);
    const expected = [...before.records];
    before.release();
    const { records, release } = store.pin(start);
    const seen: unknown[] = [];
    const iterator = records[Symbol.iterator]();
    for (const { reads, changes } of [...drawn, { reads: 2_000, changes: [] }]) {
      for (let count = 0; count < reads; count += 1) seen.push(iterator.next().value);
      await store.write(changes, 2n);
    }
    release();
    expect(seen.filter((record) => record !== undefined)).toEqual(expected);
  });
  await fc.assert(property, propertyRuns(15));
});

test("the file reuses its pages while it is pinned", async () => {
  const { store, records } = await filledStore();
  const [pinned, bytesBefore] = [store.pin(), store.fileBytes];
  const scattered = records.filter((_, at) => at % 20 === 0);
  for (let index = 2n; index <= 30n; index += 1n)
    await store.write(
      scattered.map(([key]) => [key, String(index).repeat(700)]),
      index,
    );
  expect(store.fileBytes).toBeLessThan(1.5 * bytesBefore);
  expect([...pinned.records]).toEqual(records);
});

test("a pin stays correct when the earlier values exceed their memory", async () => {
  const { store } = await filledStore();
  const large = [..."abcde"].map((name) => [`u${name}`, name.repeat(9_000_000)] as const);
  await store.write(large, 2n);
  const { records } = store.pin("u");
  for (const [key] of large)
    await store.write(
      [
        [key, undefined],
        [`${key}2`, "new"],
      ],
      3n,
    );
  expect([...records].map(([key, value]) => [key, value.length])).toEqual(
    large.map(([key]) => [key, 9_000_000]),
  );
});

test("a pin skips a bounded number of adjacent new keys", () => {
  let file: StateRecord[] = [["t", "pinned"]];
  let reads = 0;
  const pin = (): FilePin => {
    const pinned = file;
    function* read(start: string): Generator<StateRecord> {
      for (const record of pinned.filter(([key]) => key >= start)) {
        reads += 1;
        yield record;
      }
    }
    return { read, release() {} };
  };
  const view = new MovingPin({ get: () => undefined, pin }, "");
  for (let from = 100_000; from < 300_000; from += 10_000) {
    const added = Array.from({ length: 10_000 }, (_, at): StateRecord => [`x${from + at}`, ""]);
    for (const [key] of added) view.willChange(key);
    file = file.concat(added);
    view.written();
  }
  expect([...view.records]).toEqual([["t", "pinned"]]);
  expect(reads).toBeLessThan(100_000);
});

test("an invalid key fails only its command, and a query cannot write", async () => {
  const { commands, queries } = await standalone(machine, { dir: temporaryFolder() });
  await expect(commands.name("x".repeat(2_000))).rejects.toThrow("at most 1024 bytes");
  await expect(commands.name("\ud800")).rejects.toThrow("valid Unicode");
  await expect(queries.cheat()).rejects.toThrow("only inside a command handler");
  await commands.name("x".repeat(1_022));
});

test("replaying the log after a crash restores the state and applies nothing twice", async () => {
  const [dir, crashed] = [temporaryFolder(), temporaryFolder()];
  const { commands, stateMachine, world, log } = await standalone(machine, { dir });
  await commands.fill(3, { idempotencyKey: "fill" });
  await commands.clear(2);
  await expect.poll(() => stateMachine.durableIndex).toBe(2n);
  copyFileSync(join(dir, FILE), join(crashed, FILE));
  writeFileSync(join(crashed, "incoming-1.mdb"), "half a snapshot");
  await commands.clear(1);
  await world.apply(log[0] ?? Buffer.of());

  const restarted = await standalone(machine, { dir: crashed });
  expect(restarted.stateMachine.appliedIndex).toBe(2n);
  for (const data of log.slice(2)) await applyEntry(restarted.stateMachine, data);
  expect(await snapshotOf(restarted.stateMachine)).toEqual(await snapshotOf(stateMachine));
  await restarted.commands.fill(3, { idempotencyKey: "fill" });
  expect((await restarted.queries.range()).length).toBe(1);
  expect(readdirSync(crashed).filter((name) => name.startsWith("incoming"))).toEqual([]);
});

test("a batch that ends in a fatal error is not stored", async () => {
  const dir = temporaryFolder();
  const other = await standalone(defineMachine({ initial: {}, commands: { unknown: { apply() {} } } }));
  const source = await standalone(machine);
  await other.commands.unknown();
  await source.commands.name("first");
  await source.commands.name("second");
  const [first = Buffer.of(), ...rest] = [...source.log, ...other.log];
  const { stateMachine } = await standalone(machine, { dir });
  await applyEntry(stateMachine, first);
  expect(() =>
    stateMachine.apply(
      rest.map((data, at) => ({ index: BigInt(at + 2), term: 1n, data })),
      3n,
    ),
  ).toThrow("does not define");
  await stateMachine.close();
  expect(await (await standalone(machine, { dir })).queries.names("s")).toEqual([]);
});

test.each([
  [100, 3, true],
  [300, 3, true],
  [300, 1, false],
  [1_900, 1, false],
])(
  "with rows of %i bytes, of which one in %i is kept, a compaction rewrites the file: %s",
  async (length, step, shrinks) => {
    const dir = temporaryFolder();
    const { commands, queries, stateMachine } = await standalone(machine, { dir });
    const keys = [...Array(Math.floor(2_000_000 / length)).keys()];
    await commands.write({ changes: keys.map((key) => [key, "x".repeat(length)]) });
    await stateMachine.compactFile();
    const before = statSync(join(dir, FILE));
    // Small transactions reuse their free pages, so that only the gaps between rows can cause the compaction.
    for (let from = 0; from < keys.length; from += keys.length >> 3) {
      const deleted = keys.slice(from, from + (keys.length >> 3)).filter((key) => key % step !== 0);
      await commands.write({ changes: deleted.map((key) => [key, null]) });
      (await stateMachine.snapshot()).release();
    }
    await stateMachine.compactFile();
    const after = statSync(join(dir, FILE));
    expect([after.ino !== before.ino, after.size < before.size / 2]).toEqual([shrinks, shrinks]);
    expect(await queries.range()).toHaveLength(Math.ceil(keys.length / step));
    await stateMachine.close();
  },
);

test("a snapshot keeps its contents while commands, a compaction and a restore follow", async () => {
  const dir = temporaryFolder();
  const { commands, queries, stateMachine } = await standalone(machine, { dir });
  await commands.fill(1_500);
  const expected = await snapshotOf(stateMachine);
  const snapshot = await stateMachine.snapshot();
  const { size } = statSync(join(dir, FILE));
  await commands.clear(10);
  await Promise.all([stateMachine.compactFile(), commands.name("during")]);
  expect(statSync(join(dir, FILE)).size).toBeLessThan(size / 10);
  await copyState(stateMachine, stateMachine);

  const chunks: Uint8Array[] = [];
  await snapshot.write(async (chunk) => void chunks.push(chunk));
  snapshot.release();
  expect(Buffer.concat(chunks).equals(expected)).toBe(true);
  expect([(await queries.range()).length, await queries.names("")]).toEqual([10, ["during"]]);
  await stateMachine.close();
  expect(await (await standalone(machine, { dir })).queries.names("")).toEqual(["during"]);
});

test.each([
  [2, "this machine is durable", "written by a durable machine"],
  [3, "this program keeps it in tables", "this program keeps it in memory"],
])(
  "a restore that fails leaves the previous state and no temporary file (format %i)",
  async (format, asTables, asMemory) => {
    const dir = temporaryFolder();
    const { commands, queries, stateMachine } = await standalone(machine, { dir, format });
    const truncated = (await snapshotOf(stateMachine)).subarray(0, -1);
    const inMemory = await standalone(defineMachine({ initial: {}, commands: {} }), { format });
    await commands.name("kept");
    await expect(stateMachine.restore(9n, inChunks(truncated))).rejects.toThrow("truncated");
    await expect(copyState(inMemory.stateMachine, stateMachine)).rejects.toThrow(asTables);
    await expect(copyState(stateMachine, inMemory.stateMachine)).rejects.toThrow(asMemory);
    expect({ names: await queries.names(""), files: storedFiles(dir) }).toEqual({
      names: ["kept"],
      files: ["machine.mdb", "machine.mdb-writer-lock", "program.json"],
    });
  },
);

test("a damaged record stops a running node, and is found at the next start", async () => {
  const dir = temporaryFolder();
  const { commands, stateMachine } = await standalone(machine, { dir });
  await commands.fill(3);
  await snapshotOf(stateMachine);
  const bytes = readFileSync(join(dir, FILE));
  bytes.write("X", bytes.indexOf("value 1"));
  writeFileSync(join(dir, FILE), bytes, { flag: "r+" });
  await expect(commands.clear(0)).rejects.toMatchObject({ name: "StorageFault", code: "checksum" });
  await stateMachine.close();
  await expect(openMachine(machine, { dir })).rejects.toMatchObject({
    name: "StorageFault",
    code: "checksum",
  });
});
