// Tests the limits and the costs of count, deleteBatch and scan. The model of indexes checks their results.

import { describe, expect, test, vi } from "vitest";
import { z } from "zod";
import { defineDatabase, table, type WritableTables } from "../../../src/database/index.js";
import { MemoryRecordStore } from "../../../src/database/state/memory-record-store.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { testCluster } from "../../../src/testing.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { copyState, snapshotOf, standalone } from "../support.js";

const MIB = 1024 * 1024;
const tables = { files: table<number, { tenant: number; text: string }>().index("byTenant", ["tenant"]) };
type Files = WritableTables<typeof tables>["files"];

/** A function cannot be an input, so a command gets its position here. */
const handlers: ((files: Files) => unknown)[] = [];
const inHandler = (handler: (files: Files) => unknown): number => handlers.push(handler) - 1;

const machine = defineDatabase({
  tables,
  commands: {
    run: { input: z.number(), apply: ({ files }, at) => handlers[at]?.(files) },
    fill: {
      input: z.object({ from: z.number().default(0), to: z.number(), length: z.number().default(0) }),
      apply({ files }, { from, to, length }) {
        for (let id = from; id < to; id += 1) files.put(id, { tenant: id % 2, text: "x".repeat(length) });
      },
    },
    purge: { input: z.string().optional(), apply: ({ files }) => files.deleteBatch() },
  },
  queries: {
    count: ({ files }, options?: Parameters<Files["count"]>[0]) => files.count(options),
    purge: ({ files }) => Object(files).deleteBatch(),
  },
});

async function keysOf(rows: AsyncIterable<[number, unknown]>): Promise<number[]> {
  const keys: number[] = [];
  for await (const [key] of rows) keys.push(key);
  return keys;
}

const upTo = (length: number): number[] => Array.from({ length }, (_, at) => at);

test("count is exact with stored, buffered and uncommitted rows, at any limit", async () => {
  const { commands, stateMachine } = await standalone(machine, { dir: temporaryFolder() });
  await commands.fill({ to: 3_000 });
  await snapshotOf(stateMachine);
  await commands.fill({ from: 2_800, to: 3_200 });
  const limits = [0, 1, 1.5, 1_024, 2_500, 2_999, 3_000, 3_001, 2 ** 40, Infinity];
  const counts = inHandler((files) => {
    for (const at of upTo(200)) files.delete(2_900 + at);
    return limits.map((limit) => [files.count({ limit }), files.count({ end: 1_500, limit })]);
  });
  expect(await commands.run(counts)).toEqual(
    limits.map((limit) => [3_000, 1_500].map((all) => Math.min(all, Math.floor(limit)))),
  );
});

describe("deleteBatch", () => {
  test("takes fewer rows if they are large, but at least one", async () => {
    const { commands } = await standalone(machine);
    await commands.fill({ to: 1, length: 3 * MIB });
    await commands.fill({ from: 1, to: 11, length: 300_000 });
    for (const deleted of [1, 6, 4, 0]) expect(await commands.purge(undefined)).toBe(deleted);
  });

  test("ends with its time slice, but not before 100 rows", async () => {
    let nowMs = 0;
    const { commands } = await standalone(machine, {
      clock: { nowMs: () => 10 * nowMs++, soon: setImmediate },
    });
    await commands.fill({ to: 150 });
    for (const deleted of [100, 50, 0]) expect(await commands.purge(undefined)).toBe(deleted);
  });

  test("fits what the input and earlier writes have left of the entry", async () => {
    await using cluster = await testCluster({
      machine,
      size: 1,
      limits: { maxProposalBytes: 20_000 },
      logger: SILENT,
    });
    const { commands, queries } = cluster.node(1);
    for (const at of upTo(8)) await commands.fill({ from: 100 * at, to: 100 * at + 100 });
    const oversized = inHandler((files) => upTo(800).every((id) => files.delete(id)));
    await expect(commands.run(oversized)).rejects.toThrow(/an entry holds.*deleteBatch/);
    const first = await commands.purge("x".repeat(18_000));
    const second = await commands.run(
      inHandler((files) => upTo(5).reduce((sum) => sum + files.deleteBatch(), 0)),
    );
    expect(first).toBeGreaterThan(1);
    expect(await queries.count()).toBe(800 - first - Number(second));
  });

  test("fits what is left of the budget, whose error names it", async () => {
    const { commands } = await standalone(machine);
    await commands.fill({ to: 20, length: MIB / 8 });
    const afterReads = (reads: number): number =>
      inHandler((files) => upTo(reads).every(() => files.get(19)) && files.deleteBatch());
    expect(await commands.run(afterReads(1_016))).toBe(3);
    await expect(commands.run(afterReads(1_024))).rejects.toThrow(/128 MiB.*deleteBatch/);
  });

  test("is advised to a caller and its retry, but not in the entry, which older nodes compare", async () => {
    const { commands, entries } = await standalone(machine);
    await commands.fill({ to: 1, length: MIB });
    const overBudget = inHandler((files) => upTo(129).every(() => files.get(0)));
    for (const _attempt of upTo(2))
      await expect(commands.run(overBudget, { idempotencyKey: "a" })).rejects.toThrow(/128 MiB.*deleteBatch/);
    expect(Buffer.concat(entries).includes("deleteBatch")).toBe(false);
  });

  test("shows its rows in the change feed", async () => {
    await using cluster = await testCluster({ machine, size: 1 });
    const { commands, changes } = cluster.node(1);
    await commands.fill({ to: 4 });
    const feed = changes();
    await commands.run(inHandler((files) => files.index("byTenant").deleteBatch({ prefix: [1] })));
    expect((await feed.next()).value.rows).toMatchObject([1, 3].map((key) => ({ key, deleted: true })));
  });

  test("refuses a misspelled option, keys in place of options, and a query", async () => {
    const { commands, queries } = await standalone(machine);
    const objects = [new Set([1]), [1].values(), new Date(0), /a/, Promise.resolve({})];
    for (const options of [{ prefx: 1 }, 1, [1], null, ...objects])
      await expect(commands.run(inHandler((files) => Object(files).deleteBatch(options)))).rejects.toThrow(
        "deleteBatch",
      );
    await expect(queries.purge()).rejects.toThrow("only inside a command handler");
  });
});

test("a count reads no row, and a scan or a loop of deleteBatch reads each about once", async () => {
  const { commands, queries, scan } = await standalone(machine, {
    clock: { nowMs: () => 0, soon: setImmediate },
  });
  await commands.fill({ to: 10_000 });
  using pages = vi.spyOn(MemoryRecordStore.prototype, "scan");
  const rowsRead = (): number => pages.mock.results.flatMap(({ value }) => value).length;
  expect([await queries.count(), rowsRead()]).toEqual([10_000, 0]);
  expect(await keysOf(await scan("files"))).toEqual(upTo(10_000));
  while ((await commands.purge(undefined)) > 0);
  expect(rowsRead()).toBeLessThan(23_000);
});

describe("scan", () => {
  test("keeps its state during writes, a snapshot and a compaction, and the change feed continues from it", async () => {
    const { commands, scan, changes, stateMachine } = await standalone(machine, { dir: temporaryFolder() });
    await commands.fill({ to: 1_000, length: 2_000 });
    const rows = await scan("files", { start: -600, end: 900 });
    await commands.fill({ from: -700, to: 300 });
    const seen: number[] = [];
    for await (const [id, { text }] of rows) {
      if (text.length === 2_000) seen.push(id);
      else expect.fail(`row ${id} is from a later state`);
      if (id !== 100) continue;
      while ((await commands.purge(undefined)) > 0);
      await snapshotOf(stateMachine);
      await stateMachine.compactFile();
    }
    expect(seen).toEqual(upTo(900));
    expect((await changes({ after: rows.appliedIndex }).next()).value.input).toMatchObject({ from: -700 });
  });

  test("lets the event loop turn while its consumer is busy", async () => {
    let [nowMs, turnedAtMs, longestMs] = [0, 0, 0];
    const soon = (task: () => void): void =>
      void setImmediate(() => {
        turnedAtMs = nowMs;
        task();
      });
    const { commands, scan } = await standalone(machine, { clock: { nowMs: () => nowMs, soon } });
    await commands.fill({ to: 100 });
    for await (const _ of await scan("files")) {
      nowMs += 1;
      longestMs = Math.max(longestMs, nowMs - turnedAtMs);
    }
    expect(longestMs).toBeLessThan(10);
  });

  test("fails if too many of its unread rows change, and other scans continue", async () => {
    const { commands, scan } = await standalone(machine);
    await commands.fill({ to: 10, length: MIB / 2 });
    const small = await scan("files", { end: 2 });
    const large = await Promise.all(upTo(13).map(() => scan("files")));
    await commands.fill({ to: 10 });
    expect(await keysOf(small)).toEqual([0, 1]);
    const results = await Promise.allSettled(large.map(keysOf));
    expect(results.filter(({ status }) => status === "rejected")).toMatchObject([
      { reason: { code: "readDropped", message: expect.stringContaining("too slow") } },
    ]);
  });

  test("fails if a snapshot replaces the state", async () => {
    const [{ commands, scan, stateMachine }, other] = [await standalone(machine), await standalone(machine)];
    await commands.fill({ to: 3 });
    const rows = await scan("files");
    await copyState(other.stateMachine, stateMachine);
    await expect(keysOf(rows)).rejects.toMatchObject({ code: "readDropped" });
  });

  test("is refused while too many are open, until one is read, left, aborted or abandoned", async () => {
    await using cluster = await testCluster({ machine, size: 1 });
    const { commands, scan } = cluster.node(1);
    await commands.fill({ to: 3 });
    const controller = new AbortController();
    const aborted = await scan("files", { signal: controller.signal });
    const [read, left, abandoned, slow] = [
      await scan("files"),
      await scan("files"),
      await scan("files"),
      await scan("files"),
    ];
    for (const _ of upTo(11)) await scan("files");
    const readSlowly = async (): Promise<void> => {
      for await (const _ of slow) await cluster.tick(250);
    };
    for (const free of [
      () => keysOf(read),
      () => left[Symbol.asyncIterator]().return?.(),
      () => controller.abort(),
      readSlowly,
    ]) {
      await expect(scan("files")).rejects.toMatchObject({ code: "inboxFull" });
      await free();
      await scan("files");
    }
    for (const _ of upTo(15)) await scan("files");
    await expect(keysOf(aborted)).rejects.toMatchObject({ code: "aborted" });
    await expect(keysOf(abandoned)).rejects.toMatchObject({ code: "deadlineExceeded" });
    await expect(keysOf(left)).rejects.toThrow("only once");
  });

  test("waits for a majority until its deadline", async () => {
    await using cluster = await testCluster({ machine, size: 2, logger: SILENT });
    await cluster.node(1).commands.fill({ to: 3 });
    await cluster.crash(2);
    const { scan, clock } = cluster.node(1);
    const startedMs = clock.nowMs();
    await expect(scan("files", { deadlineMs: 20_000 })).rejects.toMatchObject({ outcome: "notApplied" });
    expect(clock.nowMs() - startedMs).toBeGreaterThan(15_000);
  });

  test("fails when its node stops", async () => {
    await using cluster = await testCluster({ machine, size: 1 });
    await cluster.node(1).commands.fill({ to: 3 });
    const outcome = keysOf(await cluster.node(1).scan("files")).catch((error: unknown) => error);
    await cluster.restart(1);
    expect(await outcome).toMatchObject({ code: "nodeStopped" });
  });

  test("does not delay closing the file, and then fails", async () => {
    const { commands, scan, stateMachine } = await standalone(machine, { dir: temporaryFolder() });
    await commands.fill({ to: 3 });
    const rows = await scan("files");
    await stateMachine.close();
    await expect(keysOf(rows)).rejects.toMatchObject({ code: "nodeStopped" });
  });

  test("yields no row in a new database", async () => {
    await using cluster = await testCluster({
      machine: defineDatabase({ tables: { files: table<number, string>() }, commands: {} }),
      size: 1,
    });
    expect(await keysOf(await cluster.node(1).scan("files"))).toEqual([]);
  });

  test.each([
    [["file"], "no table named"],
    [["files", { reverse: true }], 'no option "reverse"'],
    [["files", "a"], "takes an object"],
    [["files", { start: {} }], "key"],
    [["files", { signal: 1 }], "AbortSignal"],
  ])("refuses the arguments %j", async (args, problem) => {
    const { scan } = await standalone(machine);
    await expect(Reflect.apply(scan, undefined, args)).rejects.toMatchObject({
      code: "invalidArgument",
      message: expect.stringContaining(problem),
    });
  });
});
