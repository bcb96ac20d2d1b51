// Compares a table with a plain sorted list while its ranges are read again and again, so that they come from the page cache.

import assert from "node:assert/strict";
import * as fc from "fast-check";
import { expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { defineDatabase, table } from "../../../src/database/index.js";
import { CachedPages, PageCache } from "../../../src/database/state/page-cache.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { testCluster } from "../../../src/testing.js";
import { propertyRuns } from "../../support/property.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { copyState, snapshotOf, standalone } from "../support.js";

type Key = [number, number];
/** As a write, a row whose value is undefined is deleted. */
type Row = [Key, unknown];
type Ending = "commit" | "throw" | "reject";
interface Range {
  readonly prefix?: [number];
  readonly reverse?: boolean;
  readonly limit?: number;
}

const RANGES: readonly Range[] = [{}, { prefix: [0] }, { prefix: [1], reverse: true }, { limit: 3 }];
/** The pages of these ranges on three nodes need several times as much. */
const TINY_CACHE_BYTES = 32 * 1024;

const machine = defineDatabase({
  tables: { items: table<Key, unknown>() },
  commands: {
    /** Makes one write after each row of a range, and the others at its end. */
    sweep: {
      input: z.custom<{ range: Range; writes: Row[]; ending: Ending }>(),
      apply({ items }, { range, writes, ending }, { reject }) {
        const write = ([key, value]: Row) =>
          value === undefined ? items.delete(key) : items.put(key, value);
        const seen: Row[] = [];
        for (const row of items.range(range)) {
          seen.push(keepAndSpoil(row));
          writes.splice(0, 1).forEach(write);
        }
        writes.forEach(write);
        if (ending === "throw") throw new Error("the handler has failed");
        return ending === "reject" ? reject("undone") : seen;
      },
    },
  },
  queries: { read: ({ items }, range: Range) => Array.from(items.range(range), keepAndSpoil) },
});

/** Returns a copy of a row, and changes every object of the row itself. No other reader may notice that. */
function keepAndSpoil(row: Row): Row {
  const copy = structuredClone(row);
  const spoil = (value: unknown): void => {
    if (typeof value !== "object" || value === null) return;
    Object.values(value).forEach(spoil);
    if (value instanceof Date) value.setTime(0);
    else if (value instanceof Map) value.clear();
    else Reflect.set(value, 0, 99);
  };
  spoil(row);
  return copy;
}

const compareKeys = ([a]: Row, [b]: Row): number => a[0] - b[0] || a[1] - b[1];

function select(rows: readonly Row[], { prefix, reverse }: Range, after?: Row): Row[] {
  const direction = reverse ? -1 : 1;
  return rows
    .filter(([key]) => prefix === undefined || key[0] === prefix[0])
    .filter((row) => after === undefined || direction * compareKeys(row, after) > 0)
    .sort((a, b) => direction * compareKeys(a, b));
}

function withWrite(rows: readonly Row[], write: Row): Row[] {
  const others = rows.filter((row) => compareKeys(row, write) !== 0);
  return write[1] === undefined ? others : [...others, write];
}

/** Returns what the command `sweep` sees. */
function sweepOf(rows: readonly Row[], range: Range, writes: readonly Row[]): Row[] {
  const seen: Row[] = [];
  for (let current = rows; seen.length !== range.limit;) {
    const [next] = select(current, range, seen.at(-1));
    if (next === undefined) break;
    current = writes.slice(seen.length, seen.length + 1).reduce(withWrite, current);
    seen.push(next);
  }
  return seen;
}

type Replica = Pick<
  Awaited<ReturnType<typeof standalone<(typeof machine)["types"]>>>,
  "commands" | "queries"
>;

interface Group {
  /** The replica that is written to comes first. */
  replicas(): Promise<readonly Replica[]>;
  /** Flushes the buffers, or changes the leader. */
  disturb(): Promise<unknown>;
  /** One replica misses the work, and gets a snapshot instead. */
  missed(work: (writer: Replica) => Promise<void>): Promise<void>;
  close(): Promise<unknown>;
}

async function simulated(seed: number): Promise<Group> {
  const cluster = await testCluster({ machine, seed, logger: SILENT });
  const leaderFirst = async () => {
    const leader = await cluster.leader();
    return [leader, ...cluster.nodes.filter((node) => node !== leader)] as const;
  };
  return {
    replicas: leaderFirst,
    async disturb() {
      const [leader, ...others] = await leaderFirst();
      cluster.partition([leader.id]);
      await cluster.until(() => others.some(({ raft }) => raft.isLeader));
      cluster.heal();
      await cluster.until(() => !leader.raft.isLeader);
    },
    async missed(work) {
      const [leader, follower = leader] = await leaderFirst();
      cluster.partition([follower.id]);
      await work(leader);
      for (const node of cluster.nodes) if (node !== follower) await node.compact();
      cluster.heal();
    },
    close: () => cluster.close(),
  };
}

/** Unlike the memory of a simulated node, a file lags behind its buffers. */
async function onLmdb(): Promise<Group> {
  const replica = await standalone(machine, { dir: temporaryFolder() });
  return {
    replicas: async () => [replica],
    disturb: () => snapshotOf(replica.stateMachine),
    async missed(work) {
      const other = await standalone(machine);
      await copyState(replica.stateMachine, other.stateMachine);
      await work(other);
      await copyState(other.stateMachine, replica.stateMachine);
    },
    close: () => replica.stateMachine.close(),
  };
}

const values = fc.oneof(
  fc.nat(9),
  fc.record({ name: fc.string(), list: fc.array(fc.nat(9), { maxLength: 2 }) }, { noNullPrototype: true }),
  fc.nat().map((n) => ({ at: new Date(1 + n), epoch: BigInt(n), inner: [{ bytes: Uint8Array.of(1) }] })),
  fc.nat(9).map((n) => ({ map: new Map([[n, [n]]]) })),
);
const steps = fc.record({
  range: fc.constantFrom(...RANGES),
  writes: fc.array(fc.tuple(fc.tuple(fc.nat(1), fc.nat(7)), fc.option(values, { nil: undefined })), {
    maxLength: 5,
  }),
  ending: fc.constantFrom<Ending>("commit", "commit", "commit", "throw", "reject"),
  event: fc.constantFrom("none", "none", "disturb", "miss"),
});

async function checkRows(open: (seed: number) => Promise<Group>, runs: number): Promise<void> {
  const shared = PageCache.SHARED;
  onTestFinished(() => void Reflect.set(PageCache, "SHARED", shared));
  Reflect.set(PageCache, "SHARED", new PageCache(TINY_CACHE_BYTES));
  const property = fc.property(
    fc.nat(),
    fc.array(steps, { minLength: 20, maxLength: 30 }),
    async (seed, all) => {
      const group = await open(seed);
      let rows: Row[] = [];
      try {
        for (const { event, ...input } of all) {
          const sweep = async ({ commands }: Replica): Promise<void> => {
            if (input.ending !== "commit") return assert.rejects(commands.sweep(input), /has failed|undone/);
            assert.deepEqual(await commands.sweep(input), sweepOf(rows, input.range, input.writes));
            rows = input.writes.reduce(withWrite, rows);
          };
          const [writer = expect.fail()] = await group.replicas();
          await (event === "miss" ? group.missed(sweep) : sweep(writer));
          if (event === "disturb") await group.disturb();
          for (const { queries } of await group.replicas())
            for (const range of [input.range, input.range, input.range, {}, {}])
              assert.deepEqual(await queries.read(range), select(rows, range).slice(0, range.limit));
        }
      } finally {
        await group.close();
      }
    },
  );
  // Each attempt of the shrinker would run a cluster.
  await fc.assert(property, { ...propertyRuns(runs), endOnFailure: true });
}

const GROUPS = [
  ["a simulated cluster", simulated],
  ["LMDB", onLmdb],
] as const;

test.each(GROUPS)("on %s, ranges that are read repeatedly equal a sorted list", (_, open) =>
  checkRows(open, 6),
);

test.each([
  ["a flush", "written"],
  ["a snapshot", "replaced"],
] as const)("the model finds a cached row that outlives %s", async (_, method) => {
  using _mistake = vi.spyOn(CachedPages.prototype, method).mockReturnValue();
  await expect(checkRows(simulated, 6)).rejects.toMatchObject({ cause: { operator: "deepStrictEqual" } });
});

test("the groups of a process share the limit of the cache", () => {
  const cache = new PageCache(TINY_CACHE_BYTES);
  const store = { get: () => undefined, scan: vi.fn(() => [["ta\0\x03k\0", "1".repeat(1_000)] as const]) };
  const readAll = (groups: readonly CachedPages[], times: number): number => {
    store.scan.mockClear();
    for (const group of groups)
      for (let time = 0; time < times; time += 1) group.scan(store, { start: "ta\0", end: "ta\0\xff" }, 8);
    return store.scan.mock.calls.length;
  };
  const groups = Array.from({ length: 100 }, () => new CachedPages(cache));
  readAll(groups, 3);
  expect(readAll(groups.slice(-3), 1)).toBe(0);
  expect(readAll(groups, 1)).toBeGreaterThan(groups.length - TINY_CACHE_BYTES / 1_000);
});
