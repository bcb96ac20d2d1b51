// The steps of file compaction: how much each copies, how long writers wait, and stopping at any step.

import fileSystem from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { expect, onTestFinished, test, vi } from "vitest";
import { KvStoreStateSchema } from "../../../../src/gen/records/store_pb.js";
import { KvFileCompaction } from "../../../../src/store/kv/disk/kv-file-compaction.js";
import { KvStore } from "../../../../src/store/kv/disk/kv-store.js";
import { openFiles } from "../../../support/open-files.js";
import { storedFiles } from "../../../support/stored-files.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { recordRows } from "../support.js";

const MIB = 1024 * 1024;
const FILES = ["state.mdb", "state.mdb-writer-lock"];

const keysOf = (count: number) => Array.from({ length: count }, (_, at) => `k${at}`);

/** Creates a store with a few keys and free pages, and its compaction. */
async function start(freeBytes = 400_000) {
  const dir = temporaryFolder();
  let store = await KvStore.create(join(dir, "state.mdb"));
  onTestFinished(() => {
    vi.restoreAllMocks();
    syncBuiltinESMExports();
    return store.close();
  });
  const { write } = KvStore.prototype;
  let appliedIndex = 0n;
  /** @param bytes the size of each value, or undefined to delete the keys */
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

test("concurrent calls share one copy, which keeps the state and closes the old file", async () => {
  const { dir, compaction, store } = await start();
  const [state, open] = [store().readState(), openFiles(dir).length];
  const creating = vi.spyOn(KvStore, "create");
  const [doneForFirst, doneForSecond] = await Promise.all([compaction.run(), compaction.run()]);
  expect({ doneForFirst, doneForSecond }).toEqual({ doneForFirst: true, doneForSecond: true });
  expect(creating).toHaveBeenCalledOnce();
  expect([store().readState(), store().path]).toEqual([state, join(dir, "state.mdb")]);
  expect([storedFiles(dir), openFiles(dir).length]).toEqual([FILES, open]);
});

test("a small file is not compacted, however much of it is free", async () => {
  const { compaction } = await start(150_000);
  expect(await compaction.run()).toBe(false);
});

test("requires free space for the used bytes plus 64 MiB for the log", async () => {
  const { dir, compaction, store } = await start();
  const needed = store().usage().usedBytes + 64 * MIB;
  const disk = Object.assign(await fileSystem.statfs(dir), { bsize: 1, frsize: 1, bavail: needed - 1 });
  vi.spyOn(fileSystem, "statfs").mockResolvedValue(disk);
  syncBuiltinESMExports();
  await expect(compaction.run()).rejects.toMatchObject({ code: "noSpace" });
  disk.bavail = needed;
  expect(await compaction.run()).toBe(true);
});

test("writers block only while the last few changes are copied", async () => {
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

test("compaction finishes even if writes outpace it", async () => {
  const { compaction, steps, hooks } = await start();
  const changes = recordRows(keysOf(1_001), undefined);
  hooks.beforeStep = async () => {
    if (steps.length > 100) throw new Error("the compaction does not finish");
    compaction.written(changes, create(KvStoreStateSchema));
  };
  expect(await compaction.run()).toBe(true);
});

test("records and changes are copied about 1 MiB at a time", async () => {
  const { compaction, change, steps, hooks } = await start(6 * MIB);
  await change(keysOf(5), 0.6 * MIB);
  hooks.beforeStep = async () => {
    if (steps.length === 1) await change(keysOf(5), 0.6 * MIB);
  };
  expect(await compaction.run()).toBe(true);
  expect(steps.map(({ keys }) => keys).filter((keys) => keys > 0)).toEqual([2, 2, 1, 2, 2, 1]);
});

test.each([
  ["leases and sessions", 1],
  ["records", 2],
  ["concurrent changes", 3],
  ["the last changes", 4],
])("stopping during the copy of %s removes the copy before stop() resolves", async (_, nth) => {
  const { dir, compaction, change, steps, hooks, store } = await start();
  const [first, open] = [store(), openFiles(dir).length];
  let left: Promise<unknown> | undefined;
  hooks.beforeStep = async () => {
    if (steps.length === 1) await change(keysOf(1_001), 1);
    if (steps.length === nth) left = compaction.stop().then(() => [storedFiles(dir), openFiles(dir).length]);
  };
  expect(await compaction.run()).toBe(false);
  expect(await left).toEqual([FILES, open]);
  expect(steps.slice(nth).filter(({ keys }) => keys > 0)).toEqual([]);
  expect(store()).toBe(first);
});

test("stopping amid large changes copies no more of them", async () => {
  const { compaction, change, steps, hooks } = await start();
  hooks.beforeStep = async () => {
    if (steps.length === 1) await change(keysOf(3), MIB);
    if (steps.length === 3) void compaction.stop();
  };
  expect(await compaction.run()).toBe(false);
  expect(steps.map(({ keys }) => keys)).toEqual([0, 3, 1]);
});

test("a failed copy leaves no file open and does not reject stop()", async () => {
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
  expect(noted, "changes are still tracked for the copy").not.toHaveBeenCalled();
});

test("no compaction starts while stopped, even if requested earlier", async () => {
  const { compaction, steps } = await start();
  const requested = compaction.run();
  await compaction.stop();
  expect([await requested, await compaction.run(), steps]).toEqual([false, false, []]);
  compaction.resume();
  expect(await compaction.run()).toBe(true);
});

test.each(["before", "after"])(
  "stopping %s the swap does not wait for readers of the old file",
  async (when) => {
    const { compaction, steps, hooks, store } = await start();
    const old = store();
    const pin = old.pin();
    const waiting = vi.spyOn(old, "closeWhenReleased");
    hooks.beforeStep = async () => {
      // This is the last step, which can no longer be cancelled.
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
