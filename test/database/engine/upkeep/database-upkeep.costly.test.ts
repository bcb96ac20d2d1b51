import { describe, expect, expectTypeOf, test } from "vitest";
import { z } from "zod";
import { backfillStatuses } from "../../../../src/database/engine/status.js";
import {
  type Backfill,
  type DatabaseTransaction,
  defineDatabase,
  table,
} from "../../../../src/database/index.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { testCluster } from "../../../../src/testing.js";
import { snapshotOf } from "../../support.js";

interface Job {
  readonly queue?: string;
  readonly due: number;
  readonly visits?: number;
}

const plain = { jobs: table<number, Job>() };
const indexed = { jobs: plain.jobs.index("byQueue", ["queue", "due"]) };
const input = z.array(z.tuple([z.number(), z.custom<Job | null>()]));
const write = {
  input,
  apply({ jobs }: DatabaseTransaction<typeof plain>, rows: z.infer<typeof input>): void {
    for (const [key, job] of rows) void (job === null ? jobs.delete(key) : jobs.put(key, job));
  },
};

/** A reader of an unfinished index waits, even if it catches every error. */
function orElse<T>(fallback: T, read: () => T): T {
  try {
    return read();
  } catch {
    return fallback;
  }
}

const withoutIndex = defineDatabase({ tables: plain, commands: { write } });
const withIndex = defineDatabase({
  tables: indexed,
  commands: {
    write,
    count: { apply: ({ jobs }) => orElse(-1, () => [...jobs.index("byQueue").range()].length) },
  },
  queries: {
    keysIn: ({ jobs }, queue: string) =>
      orElse([], () => Array.from(jobs.index("byQueue").range({ prefix: [queue] }), ([key]) => key)),
  },
});

/** Collects the warnings that need a person. */
function recorder() {
  const warnings: string[] = [];
  const warn = (fields: object, message: string): void => {
    if ("needsAction" in fields) warnings.push(message);
  };
  return { warnings, logger: { ...SILENT, warn } };
}

const ROWS = 4_500;
const manyJobs = Array.from({ length: ROWS }, (_, key): [number, Job] => [
  key,
  { queue: `q${key % 900}`, due: -key },
]);

test("a reader of a new index waits for all of it, and a leader that does not know the index maintains it", async () => {
  await using cluster = await testCluster({ machine: withIndex, upgradeFrom: withoutIndex });
  const leader = await cluster.leader();
  await leader.commands.write([...manyJobs, [-1, { due: 0 }]]);
  const reader = await cluster.upgrade((leader.id % 3n) + 1n);
  const count = reader.read(({ state }) => orElse(-1, () => [...state.jobs.index("byQueue").range()].length));
  expect(await reader.queries.keysIn("q7")).toEqual([3607, 2707, 1807, 907, 7]);
  expect(await count).toBe(ROWS);
  await leader.commands.write([
    [7, null],
    [907, { queue: "other", due: 0 }],
    [8, { queue: "q7", due: -9_000 }],
  ]);
  expect(await reader.queries.keysIn("q7")).toEqual([8, 3607, 2707, 1807]);
});

test("a new value waits for the build of a unique index, and an edit does not", async () => {
  const tables = { jobs: plain.jobs.index("byDue", ["due"], { unique: true }) };
  const machine = defineDatabase({ tables, commands: { write } });
  await using cluster = await testCluster({ machine, upgradeFrom: withoutIndex });
  const { id, commands, machine: onLeader } = await cluster.leader();
  await commands.write(manyJobs);
  const [key, job] = manyJobs.at(-1) ?? expect.fail();
  let results: Promise<readonly unknown[]> | undefined;
  let visitsDuringBuild: number | undefined;
  onLeader.database?.watch(() => {
    if (onLeader.database?.catalog.indexes[0]?.state !== "building") return;
    visitsDuringBuild = onLeader.state.jobs.get(key)?.visits;
    results ??= Promise.all([
      commands.write([[-1, job]]).catch((error: unknown) => error),
      commands.write([[key, { ...job, visits: 1 }]]),
    ]);
  });
  await cluster.upgrade((id % 3n) + 1n);
  await cluster.until(() => results !== undefined);
  expect(await results).toMatchObject([{ code: "alreadyExists" }, undefined]);
  expect(visitsDuringBuild).toBe(1);
});

test("an index is removed once no member declares it, and a command waits while it is built again", async () => {
  await using cluster = await testCluster({ machine: withoutIndex, upgradeFrom: withIndex });
  const indexes = () => cluster.node(3).machine.database?.catalog.indexes.map(({ state }) => state);
  const snapshotBytes = async () => (await cluster.run(snapshotOf(cluster.node(3).machine))).length;
  await cluster.node(1).commands.write(manyJobs);
  for (const id of [1, 2]) await cluster.upgrade(id);
  await cluster.tick(50);
  expect(indexes()).toEqual(["ready"]);
  const bytesWithIndex = await snapshotBytes();
  await cluster.upgrade(3);
  await cluster.tick(100);
  expect(indexes()).toEqual([]);
  expect(bytesWithIndex - (await snapshotBytes())).toBeGreaterThan(20 * ROWS);
  const node = await cluster.downgrade((await cluster.leader()).id);
  await cluster.run((await cluster.leader()).raft.transferLeadership(node.id));
  expect(await Object(node.commands).count()).toBe(ROWS);
});

test.each([false, true])(
  "pages of a table and of an index with long values are complete (reverse: %s)",
  async (reverse) => {
    await using cluster = await testCluster({ machine: withIndex, size: 1 });
    const node = await cluster.leader();
    const queues = ["a", ...["c", "b", ""].map((end) => "x".repeat(3_000) + end), "y"];
    const rows = Array.from({ length: 20 }, (_, key): [number, Job] => [
      key,
      { queue: queues[key % 5] ?? "", due: key % 2 },
    ]);
    await node.commands.write(rows);
    const { jobs } = node.state;
    const pagesOf = (source: Pick<typeof jobs, "range">): [number, Job][] => {
      const found: [number, Job][] = [];
      for (;;)
        if (found.length === found.push(...source.range({ after: found.at(-1), limit: 3, reverse })))
          return found;
    };
    const order = ([key, { queue, due }]: [number, Job]) => `${queue} ${due} ${key + 10}`;
    const sorted = rows.toSorted((a, b) => (order(a) < order(b) ? -1 : 1));
    expect(pagesOf(jobs)).toEqual(reverse ? rows.toReversed() : rows);
    expect(pagesOf(Object(jobs.index("byQueue")))).toEqual(reverse ? sorted.toReversed() : sorted);
    expect(await node.queries.keysIn(queues[2] ?? "")).toEqual([2, 12, 7, 17]);
  },
);

test("a range refuses bounds and rows of the wrong shape", async () => {
  await using cluster = await testCluster({ machine: withIndex, size: 1 });
  await cluster.node(1).queries.keysIn("");
  const { jobs } = cluster.node(1).state;
  expect(() => Object(jobs).index("byDue")).toThrow('no index "byDue"');
  expect(() => jobs.index("byQueue").range(Object({ prefix: "a" }))).toThrow("first values of [queue, due]");
  expect(() => jobs.range(Object({ after: 5 }))).toThrow("[key, value] row");
  expect(() => jobs.index("byQueue").range({ after: [5, { due: 1 }] })).toThrow("has the fields queue, due");
  expect(() => Object(plain.jobs).index("byDay", ["due.day"])).toThrow("nested field");
  expectTypeOf(jobs.index("byQueue").range({ prefix: [], end: ["a", 5] })).toEqualTypeOf<
    IterableIterator<[number, Job]>
  >();
});

test.each([
  ["2030-01-0?", false],
  // That is also what a Date looks like after it has travelled as JSON.
  ["2030-01-0?T00:00:00.000Z", true],
])("a page follows the cursor of a row whose string %s has become a Date", async (pattern, isAmbiguous) => {
  await using cluster = await testCluster({ machine: withIndex, size: 1 });
  const { commands, queries, machine } = await cluster.leader();
  const rowOf = (key: number): [number, Job] => [
    key,
    Object({ queue: "a", due: pattern.replace("?", `${key}`) }),
  ];
  const converted = (key: number): [number, Job] => [
    key,
    Object({ queue: "a", due: new Date(`2030-01-0${key}`) }),
  ];
  await commands.write([rowOf(1), rowOf(2), converted(1), converted(3)]);
  await queries.keysIn("a");
  const index = machine.state.jobs.index("byQueue");
  expect([...index.range({ after: index.cursor(rowOf(1)) })]).toEqual([rowOf(2)]);
  if (isAmbiguous) expect(() => index.range({ after: rowOf(1) })).toThrow("pass cursor(row)");
  else expect([...index.range({ after: rowOf(1) })]).toEqual([rowOf(2)]);
});

test.each([
  ["is unchanged", 2],
  ["has moved", 9],
  ["is deleted", undefined],
])("a page follows a row that has travelled as JSON and %s", async (_, dueMs) => {
  await using cluster = await testCluster({ machine: withIndex, size: 1 });
  const { commands, queries, machine } = await cluster.leader();
  const rowOf = (key: number, ms = key): [number, Job] => [key, Object({ queue: "a", due: new Date(ms) })];
  await commands.write([rowOf(1), rowOf(2, dueMs), rowOf(3), [4, Object({ queue: "b", due: "later" })]]);
  if (dueMs === undefined) await commands.write([[2, null]]);
  await queries.keysIn("a");
  const after: [number, Job] = JSON.parse(JSON.stringify(rowOf(2)));
  const index = machine.state.jobs.index("byQueue");
  expect([...index.range({ after, limit: 1 })]).toEqual([rowOf(3)]);
  expect([...index.range({ after, reverse: true })]).toEqual([rowOf(1)]);
});

type Jobs = DatabaseTransaction<typeof indexed>["jobs"];

const postpone = (jobs: Jobs, rows: Iterable<[number, Job]>): void => {
  for (const [key, job] of rows) if (job.due < 20) jobs.put(key, { ...job, due: job.due + 10 });
};

describe.each([1, 3_000])("with indexed values of %i bytes", (length) => {
  const queue = "q".repeat(length);
  const all = (jobs: Jobs) => jobs.index("byQueue").range();
  test.each<[string, (jobs: Jobs) => void, number[]]>([
    ["moves rows ahead changes each row once", (jobs) => postpone(jobs, all(jobs)), [10, 11]],
    [
      "inserts rows ahead meets them",
      (jobs) => {
        for (const [key, { due }] of all(jobs)) if (due < 4) jobs.put(key + 2, { queue, due: due + 2 });
      },
      [0, 1, 2, 3, 4, 5],
    ],
    [
      "moves a row that it has yet to yield meets it at its new place",
      (jobs) => {
        for (const [key, { due }] of all(jobs)) jobs.put(1, { queue, due: key === 0 ? 5 : due + 10 });
      },
      [0, 15],
    ],
  ])("a range that %s", async (_, update, dues) => {
    const commands = { write, update: { apply: ({ jobs }: { jobs: Jobs }) => update(jobs) } };
    const machine = defineDatabase({ tables: indexed, commands });
    await using cluster = await testCluster({ machine, size: 1 });
    const node = await cluster.leader();
    await node.commands.write([0, 1].map((due) => [due, { queue, due }]));
    await node.commands.update();
    expect(Array.from(node.state.jobs.range(), ([, { due }]) => due)).toEqual(dues);
  });
});

test.each([2n ** 64n, new Date(Number.NaN), Number.NaN, null])(
  "a range fails instead of missing an existing row with %s",
  async (due) => {
    await using cluster = await testCluster({ machine: withIndex, upgradeFrom: withoutIndex, size: 1 });
    await cluster.node(1).commands.write([1, 2].map((key) => [key, Object({ queue: "a", due })]));
    const { queries, machine } = await cluster.upgrade(1);
    // The query waits for the build.
    await queries.keysIn("b");
    expect(() => machine.state.jobs.index("byQueue").range({ prefix: ["a"] })).toThrow(
      "would miss the row 1",
    );
  },
);

test("a node that leads again maintains an index that was declared under another leader", async () => {
  await using cluster = await testCluster({ machine: withIndex, upgradeFrom: withoutIndex });
  const first = await cluster.leader();
  await first.commands.write([[1, { queue: "a", due: 0 }]]);
  const second = cluster.node((first.id % 3n) + 1n);
  await cluster.run(first.raft.transferLeadership(second.id));
  const reader = await cluster.upgrade((second.id % 3n) + 1n);
  expect(await reader.queries.keysIn("a")).toEqual([1]);
  await cluster.run(second.raft.transferLeadership(first.id));
  await first.commands.write([[2, { queue: "a", due: 0 }]]);
  expect(await reader.queries.keysIn("a")).toEqual([1, 2]);
});

const visiting = (failsAt?: number): Backfill<typeof plain> => ({
  table: "jobs",
  apply({ jobs }, [key, job]) {
    jobs.put(key, { ...job, visits: (job.visits ?? 0) + 1 });
    if (key === failsAt) throw new Error("bad row");
  },
});
const withBackfill = (visit: Backfill<typeof plain>) =>
  defineDatabase({ tables: plain, commands: { write }, backfills: { visit } });
const visitsOn = ({ state }: { state: { jobs: { range(): Iterable<[number, Job]> } } }) =>
  new Set(Array.from(state.jobs.range(), ([, { visits }]) => visits));

test("a backfill begins when every member declares it, and visits each row once through a leader's crash", async () => {
  await using cluster = await testCluster({ machine: withBackfill(visiting()), upgradeFrom: withoutIndex });
  await cluster.node(1).commands.write(manyJobs);
  for (const id of [1, 2]) await cluster.upgrade(id);
  await cluster.tick(50);
  const { catalog } = Object(cluster.node(1).machine.database);
  expect(backfillStatuses(catalog, ["1", "2", "3"])).toMatchObject([{ state: "waiting", waitingFor: ["3"] }]);
  cluster.network.latencyMs = () => 20;
  const firstBatch = cluster.node(1).changes().next();
  await cluster.upgrade(3);
  const { value } = await cluster.run(firstBatch);
  const leader = await cluster.leader();
  expect(visitsOn(leader)).toEqual(new Set([1, undefined]));
  cluster.crash(leader.id);
  expect([value.command, value.backfill, value.rows.length < ROWS]).toEqual([undefined, "visit", true]);
  const node = await cluster.restart(leader.id);
  await node.waitForBackfill("visit");
  expect(visitsOn(node)).toEqual(new Set([1]));
});

test("a failure pauses a backfill at its row, and a corrected release continues", async () => {
  const backfill: Backfill<typeof plain> = { table: "jobs", apply: (...args) => current.apply(...args) };
  let current = visiting(2_500);
  await using cluster = await testCluster({
    machine: withBackfill(backfill),
    upgradeFrom: withoutIndex,
    size: 1,
    logger: SILENT,
  });
  await cluster.node(1).commands.write(manyJobs);
  const faulty = await cluster.upgrade(1);
  await cluster.tick(50);
  expect(backfillStatuses(Object(faulty.machine.database).catalog, ["1"])).toMatchObject([
    { state: "paused", rows: 2_500, failure: { table: "jobs", row: "2500", error: "bad row" } },
  ]);
  await expect(faulty.waitForBackfill("visit", { signal: AbortSignal.abort() })).rejects.toMatchObject({
    code: "aborted",
  });
  for (const options of [{ deadlineMs: 1 }, 5_000])
    await expect(Reflect.apply(faulty.waitForBackfill, faulty, ["visit", options])).rejects.toThrow(
      "pass { signal",
    );
  current = visiting();
  const corrected = await cluster.restart(1);
  await corrected.waitForBackfill("visit");
  expect(visitsOn(corrected)).toEqual(new Set([1]));
});

test("a release that lacks an unfinished backfill warns once, and reports it as waiting", async () => {
  const { warnings, logger } = recorder();
  const machine = withBackfill(visiting(1));
  await using cluster = await testCluster({ machine, upgradeFrom: withoutIndex, size: 1, logger });
  await cluster.node(1).commands.write(manyJobs.slice(0, 2));
  await cluster.upgrade(1);
  await cluster.tick(20);
  expect(warnings).toEqual([]);
  const node = await cluster.downgrade(1);
  await cluster.tick(50);
  expect(warnings).toEqual([expect.stringContaining("backfill visit is unfinished")]);
  expect(backfillStatuses(Object(node.machine.database).catalog, ["1"])).toEqual([
    { name: "visit", state: "waiting", rows: 1, waitingFor: ["1"], failure: undefined },
  ]);
});

test("a release that lacks a complete backfill does not warn while it replays the batches", async () => {
  const { warnings, logger } = recorder();
  await using cluster = await testCluster({
    machine: withBackfill(visiting()),
    upgradeFrom: withoutIndex,
    size: 1,
    logger,
  });
  await cluster.node(1).commands.write(manyJobs);
  await (await cluster.upgrade(1)).waitForBackfill("visit");
  const node = await cluster.downgrade(1);
  await cluster.tick(50);
  expect([warnings, backfillStatuses(Object(node.machine.database).catalog, ["1"])]).toEqual([[], []]);
});

test.each<[string, Backfill<typeof plain>["apply"], string | undefined]>([
  [
    "changes its row without put pauses",
    (_, [, job]) => void Object.assign(job, { visits: 1 }),
    "without put",
  ],
  [
    "only swaps two digits of its row pauses",
    (_, [, job]) => void Object.assign(job, { due: 21 }),
    "without put",
  ],
  [
    "changes its row and puts it completes",
    ({ jobs }, [key, job]) => jobs.put(key, Object.assign(job, { visits: 1 })),
    undefined,
  ],
  [
    "changes its row and writes another completes",
    ({ jobs }, [, job]) => jobs.put(-1, { ...Object.assign(job, { visits: 1 }), due: 0 }),
    undefined,
  ],
  ["sorts an array of its row completes", (_, [, job]) => void Object(job).years.sort(), undefined],
  ["leaves its row alone completes", () => {}, undefined],
])("a backfill that %s", async (_, apply, problem) => {
  const machine = withBackfill({ table: "jobs", apply });
  await using cluster = await testCluster({ machine, upgradeFrom: withoutIndex, size: 1, logger: SILENT });
  await cluster.node(1).commands.write([[1, Object({ due: 12, years: [2024, 2021] })]]);
  const node = await cluster.upgrade(1);
  const progress = () => node.machine.database?.catalog.backfills[0];
  await cluster.until(() => progress() !== undefined);
  expect([progress()?.isComplete, progress()?.failure?.error]).toEqual([
    problem === undefined,
    problem && expect.stringContaining(problem),
  ]);
});

test("a backfill empties a table, and one that adds rows to its own table ends", async () => {
  const machine = defineDatabase({
    tables: plain,
    commands: { write },
    backfills: {
      double: { table: "jobs", apply: ({ jobs }, [key, job]) => jobs.put(key + ROWS, job) },
      empty: { table: "jobs", apply: ({ jobs }, [key]) => jobs.delete(key) },
    },
  });
  await using cluster = await testCluster({ machine, upgradeFrom: withoutIndex, size: 1 });
  await cluster.node(1).commands.write(manyJobs);
  const node = await cluster.upgrade(1);
  await node.waitForBackfill("empty");
  const rows = backfillStatuses(Object(node.machine.database).catalog, ["1"]).map((status) => status.rows);
  expect([rows, [...node.state.jobs.range()]]).toEqual([[ROWS, 2 * ROWS], []]);
});

test.each<[string, Backfill<typeof plain>["apply"], string]>([
  ["returns a value", (_, [, job]) => job, "put the row instead"],
  ["inserts a row ahead of itself", ({ jobs }, [key, job]) => jobs.put(key + 0.5, job), "the row 0.5"],
])("a backfill that %s pauses without effect", async (_, apply, problem) => {
  const machine = withBackfill({ table: "jobs", apply });
  await using cluster = await testCluster({ machine, upgradeFrom: withoutIndex, size: 1, logger: SILENT });
  await cluster.node(1).commands.write(manyJobs.slice(0, 2));
  const before = cluster.node(1).state;
  const node = await cluster.upgrade(1);
  await cluster.tick(20);
  expect(backfillStatuses(Object(node.machine.database).catalog, ["1"])).toMatchObject([
    { state: "paused", rows: 0, failure: { error: expect.stringContaining(problem) } },
  ]);
  expect(node.state).toEqual(before);
});

test.each<[string, Backfill<typeof plain>["apply"]]>([
  ["returns the value of a condition", ({ jobs }, [key, job]) => job.due && jobs.put(key, job)],
  ["replaces a later row", ({ jobs }, [, job]) => jobs.delete(1) && jobs.put(1, job)],
  [
    "deletes its own scratch row",
    ({ jobs }, [key, job]) => {
      jobs.put(key + 0.5, job);
      jobs.delete(key + 0.5);
    },
  ],
])("a backfill that %s completes", async (_, apply) => {
  const machine = withBackfill({ table: "jobs", apply });
  await using cluster = await testCluster({ machine, upgradeFrom: withoutIndex, size: 1, logger: SILENT });
  await cluster.node(1).commands.write(manyJobs.slice(0, 2));
  const node = await cluster.upgrade(1);
  await cluster.tick(20);
  expect(backfillStatuses(Object(node.machine.database).catalog, ["1"])).toMatchObject([
    { state: "complete", rows: 2 },
  ]);
});

test("a backfill ends although commands insert rows ahead of it faster than one batch visits them", async () => {
  await using cluster = await testCluster({
    machine: withBackfill(visiting()),
    upgradeFrom: withoutIndex,
    size: 2,
  });
  await cluster.node(1).commands.write([...manyJobs, [Number.MAX_SAFE_INTEGER, { due: 0 }]]);
  await cluster.upgrade(1);
  cluster.network.latencyMs = () => 20;
  await cluster.upgrade(2);
  const node = await cluster.leader();
  const isComplete = () => node.machine.database?.catalog.backfills[0]?.isComplete === true;
  let commands = 0;
  const insert = async (): Promise<void> => {
    while (commands++ < 60 && !isComplete())
      await node.commands.write(
        manyJobs.slice(0, 1_000).map(([key, job]) => [ROWS + commands * 1_000 + key, job]),
      );
  };
  await Promise.all(Array.from({ length: 6 }, insert));
  expect(commands).toBeLessThan(60);
});
