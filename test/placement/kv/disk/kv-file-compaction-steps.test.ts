// The steps in which a store's file is copied: how much each of them holds, how long others wait, and that it can be stopped at any.

import { readdirSync } from "node:fs";
import fileSystem from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { expect, onTestFinished, test, vi } from "vitest";
import { KvStoreStateSchema } from "../../../../src/gen/records_pb.js";
import { KvFileCompaction } from "../../../../src/placement/kv/disk/kv-file-compaction.js";
import { KvStore } from "../../../../src/placement/kv/disk/kv-store.js";
import { openFiles } from "../../../support/open-files.js";
import { recordRows, temporaryFolder } from "../support.js";

const MIB = 1024 * 1024;
const FILES = ["state.mdb", "state.mdb-lock"];

const keysOf = (count: number) => Array.from({ length: count }, (_, at) => `k${at}`);

/** A store with a few keys and free pages, and what makes it small. */
async function start(freeBytes = 400_000) {
  const dir = temporaryFolder(onTestFinished);
  let store = await KvStore.create(join(dir, "state.mdb"));
  onTestFinished(() => {
    vi.restoreAllMocks();
    syncBuiltinESMExports();
    return store.close();
  });
  const { write } = KvStore.prototype;
  let appliedIndex = 0n;
  /** @param bytes of each value; undefined deletes */
  const change = async (keys: readonly string[], bytes?: number) => {
    const changes = recordRows(keys, bytes === undefined ? undefined : "x".repeat(bytes));
    appliedIndex += 1n;
    const state = create(KvStoreStateSchema, { appliedIndex });
    await write.call(store, changes, state);
    compaction.written(changes, state);
  };
  /** Each write to the copy. */
  const steps: { readonly keys: number; readonly othersWait: boolean }[] = [];
  const hooks = { beforeStep: async () => {} };
  let othersWait = false;
  const step = (keys: number) => {
    steps.push({ keys, othersWait });
    return hooks.beforeStep();
  };
  vi.spyOn(KvStore.prototype, "write").mockImplementation(async function (this: KvStore, ...given) {
    await step(given[0].filter(({ table }) => table === "records").length);
    return write.apply(this, given);
  });
  const compaction = new KvFileCompaction({
    dir,
    store: () => store,
    betweenWrites: (run) => {
      othersWait = true;
      return run().finally(() => {
        othersWait = false;
      });
    },
    replace: (replacement) => {
      store = replacement;
    },
    fail: (error) => new Error("failed", { cause: error }),
  });
  await change(["large"], freeBytes);
  await change(keysOf(3), 1);
  await change(["large"]);
  return { dir, compaction, change, steps, hooks, store: () => store };
}

test("all who ask at a time share one copy, which has the state of the file and leaves nothing of that open", async () => {
  const { dir, compaction, store } = await start();
  const [state, open] = [store().readState(), openFiles(dir).length];
  const creating = vi.spyOn(KvStore, "create");
  const [doneForFirst, doneForSecond] = await Promise.all([compaction.run(), compaction.run()]);
  expect({ doneForFirst, doneForSecond }).toEqual({ doneForFirst: true, doneForSecond: true });
  expect(creating).toHaveBeenCalledOnce();
  expect([store().readState(), store().path]).toEqual([state, join(dir, "state.mdb")]);
  expect([readdirSync(dir).sort(), openFiles(dir).length]).toEqual([FILES, open]);
});

test("a small file stays as it is, however much of it is free", async () => {
  const { compaction } = await start(150_000);
  expect(await compaction.run()).toBe(false);
});

test("the disk must have room for what is in use, and 64 mebibytes for the log", async () => {
  const { dir, compaction, store } = await start();
  const needed = store().usage().usedBytes + 64 * MIB;
  const disk = Object.assign(await fileSystem.statfs(dir), { bsize: 1, frsize: 1, bavail: needed - 1 });
  vi.spyOn(fileSystem, "statfs").mockResolvedValue(disk);
  syncBuiltinESMExports();
  await expect(compaction.run()).rejects.toMatchObject({ code: "noSpace" });
  disk.bavail = needed;
  expect(await compaction.run()).toBe(true);
});

test("many changes are copied while others go on writing; they wait for the last few alone", async () => {
  const { compaction, change, steps, hooks } = await start();
  const meanwhile = [1_001, 0, 5];
  hooks.beforeStep = () => change(keysOf(meanwhile.shift() ?? 0), 1);
  expect(await compaction.run()).toBe(true);
  expect(steps.filter(({ keys }) => keys > 0)).toEqual([
    { keys: 3, othersWait: false },
    { keys: 1_001, othersWait: false },
    { keys: 5, othersWait: true },
  ]);
});

test("a copy comes to an end also where more is written all the time than it keeps up with", async () => {
  const { compaction, steps, hooks } = await start();
  const changes = recordRows(keysOf(1_001), undefined);
  hooks.beforeStep = async () => {
    if (steps.length > 100) throw new Error("it goes on for ever");
    compaction.written(changes, create(KvStoreStateSchema));
  };
  expect(await compaction.run()).toBe(true);
});

test("records and changes are copied about a mebibyte at a time", async () => {
  const { compaction, change, steps, hooks } = await start(6 * MIB);
  await change(keysOf(5), 0.6 * MIB);
  hooks.beforeStep = async () => {
    if (steps.length === 1) await change(keysOf(5), 0.6 * MIB);
  };
  expect(await compaction.run()).toBe(true);
  expect(steps.map(({ keys }) => keys).filter((keys) => keys > 0)).toEqual([2, 2, 1, 2, 2, 1]);
});

test.each([
  ["its leases and sessions", 1],
  ["its records", 2],
  ["the changes of meanwhile", 3],
  ["the last changes", 4],
])("a copy that is stopped at %s goes no further, and is gone when that is answered", async (_, nth) => {
  const { dir, compaction, change, steps, hooks, store } = await start();
  const [first, open] = [store(), openFiles(dir).length];
  let left: Promise<unknown> | undefined;
  hooks.beforeStep = async () => {
    if (steps.length === 1) await change(keysOf(1_001), 1);
    if (steps.length === nth)
      left = compaction.stop().then(() => [readdirSync(dir).sort(), openFiles(dir).length]);
  };
  expect(await compaction.run()).toBe(false);
  expect(await left).toEqual([FILES, open]);
  expect(steps.slice(nth).filter(({ keys }) => keys > 0)).toEqual([]);
  expect(store()).toBe(first);
});

test("a copy that is stopped among large changes copies no further ones", async () => {
  const { compaction, change, steps, hooks } = await start();
  hooks.beforeStep = async () => {
    if (steps.length === 1) await change(keysOf(3), MIB);
    if (steps.length === 3) void compaction.stop();
  };
  expect(await compaction.run()).toBe(false);
  expect(steps.map(({ keys }) => keys)).toEqual([0, 3, 1]);
});

test("a copy that fails leaves no file open, and is no failure for who stops it", async () => {
  const { dir, compaction, hooks } = await start();
  const open = openFiles(dir).length;
  let stopped: Promise<void> | undefined;
  hooks.beforeStep = async () => {
    stopped = compaction.stop();
    throw new Error("the disk is broken");
  };
  await expect(compaction.run()).rejects.toThrow("the disk is broken");
  await expect(stopped).resolves.toBeUndefined();
  expect(openFiles(dir)).toHaveLength(open);
  const changes = recordRows("k", undefined);
  const noted = vi.fn(changes[Symbol.iterator]);
  changes[Symbol.iterator] = noted;
  compaction.written(changes, create(KvStoreStateSchema));
  expect(noted, "changes are still noted for the copy").not.toHaveBeenCalled();
});

test("none begins while it is stopped, also if it was asked for before", async () => {
  const { compaction, steps } = await start();
  const asked = compaction.run();
  await compaction.stop();
  expect([await asked, await compaction.run(), steps]).toEqual([false, false, []]);
  compaction.resume();
  expect(await compaction.run()).toBe(true);
});

test.each(["before", "after"])(
  "who still reads the old file is not waited for when the store is stopped %s the new one has its place",
  async (when) => {
    const { compaction, steps, hooks, store } = await start();
    const old = store();
    const pin = old.pin();
    const waiting = vi.spyOn(old, "closeWhenReleased");
    hooks.beforeStep = async () => {
      // The last one, which nothing stops any more.
      if (when === "before" && steps.length === 4) void compaction.stop();
    };
    const done = compaction.run();
    if (when === "after") {
      await expect.poll(() => waiting.mock.calls, { interval: 1 }).toHaveLength(1);
      await compaction.stop();
    }
    expect(await done).toBe(true);
    expect(() => pin.page("about", undefined, 1)).toThrow("released");
  },
);
