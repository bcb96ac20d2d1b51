// When changes go to the disk, and who waits for that: with time that a test moves, and a disk that ends a write when it is told to.

import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import { InvariantViolation } from "../../../../src/core/errors.js";
import { encodeSet } from "../../../../src/placement/kv/commands/kv-command.js";
import { KvStore } from "../../../../src/placement/kv/disk/kv-store.js";
import { KvWriteBehind } from "../../../../src/placement/kv/disk/kv-write-behind.js";
import type { KvWriteLimits } from "../../../../src/placement/kv/disk/kv-write-limits.js";
import { KvState } from "../../../../src/placement/kv/kv-state.js";
import { finish } from "../../../../src/placement/kv/kv-work.js";
import { toError } from "../../../../src/util/thrown.js";
import { temporaryFolder } from "../support.js";

const MIB = 1024 * 1024;

async function start(limits: KvWriteLimits = {}) {
  const store = await KvStore.create(join(temporaryFolder(onTestFinished), "state.mdb"));
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  onTestFinished(() => {
    vi.useRealTimers();
    return store.close();
  });
  const underWay: { resolve(): void; reject(error: Error): void }[] = [];
  const writing = vi
    .spyOn(store, "write")
    .mockImplementation(() => new Promise((resolve, reject) => underWay.push({ resolve, reject })));
  const state = new KvState({}, () => store);
  const failures: Error[] = [];
  const writes: KvWriteBehind = new KvWriteBehind(
    {
      state,
      store: () => store,
      written: () => {},
      throwIfFailed: () => {
        for (const failure of failures) throw failure;
      },
      fail: (error) => {
        const failure = toError(error);
        failures.push(failure);
        writes.end(failure);
        return failure;
      },
    },
    limits,
  );
  const apply = async (data: Uint8Array) => {
    const index = state.appliedIndex + 1n;
    finish(state.apply([{ index, term: 1n, data }]));
    writes.schedule();
    await nextTurn();
  };
  return {
    writes,
    store,
    failures,
    set: (key: string, bytes = 1) => apply(encodeSet(key, Buffer.alloc(bytes))),
    /** The keys of each write that has begun. */
    begun: () => writing.mock.calls.map(([rows]) => rows.map(({ key }) => key).join("")),
    endWrite: async (error?: Error) => {
      const write = underWay.shift() ?? expect.fail("no write is under way");
      if (error === undefined) write.resolve();
      else write.reject(error);
      await nextTurn();
    },
  };
}

/** Tells `waits`, `done` or the error. */
function progressOf(work: Promise<unknown>): () => string {
  let progress = "waits";
  work.then(
    () => (progress = "done"),
    (error: unknown) => (progress = String(error)),
  );
  return () => progress;
}

test.each([
  [{}, 2_000],
  [{ flushDelayMs: 7 }, 7],
])("with %o a change waits %i ms for company, however much of it comes", async (limits, delayMs) => {
  const { set, begun, endWrite } = await start(limits);
  for (const before of [[], ["ab"]]) {
    await set("a");
    await vi.advanceTimersByTimeAsync(delayMs - 1);
    await set("b");
    expect(begun()).toEqual(before);
    await vi.advanceTimersByTimeAsync(1);
    expect(begun()).toEqual([...before, "ab"]);
    await endWrite();
    expect(vi.getTimerCount()).toBe(0);
  }
});

test("without a delay a change is written as soon as the disk is free", async () => {
  const { set, begun, endWrite } = await start({ flushDelayMs: 0 });
  for (const key of "abc") await set(key);
  expect(begun()).toEqual(["a"]);
  await endWrite();
  expect(begun()).toEqual(["a", "bc"]);
});

test("eight mebibytes wait for no company, nor for time when the disk is free again; what is left over does", async () => {
  const { set, begun, endWrite } = await start();
  await set("a", 8 * MIB - 1_000);
  expect(begun()).toEqual([]);
  for (const key of "bc") await set(key, 1_000);
  await set("d", 8 * MIB);
  await set("e");
  await endWrite();
  await endWrite();
  expect(begun()).toEqual(["ab", "cd"]);
  await vi.advanceTimersByTimeAsync(2_000);
  expect(begun()).toEqual(["ab", "cd", "e"]);
});

test("who waits for room does so until there is some, however many writes that takes, and no longer", async () => {
  const { writes, set, endWrite } = await start({ flushBytes: 1_000, maxUnflushedBytes: 2_000 });
  for (const key of "abc") await set(key, 1_000);
  const room = progressOf(writes.waitForCapacity());
  await endWrite();
  expect(room()).toBe("waits");
  await endWrite();
  expect(room()).toBe("done");
});

test("a flush waits for all that was applied before it, and for nothing that comes later", async () => {
  const { writes, set, endWrite } = await start({ flushDelayMs: 0 });
  for (const key of "ab") await set(key);
  const flush = progressOf(writes.flush());
  await endWrite();
  await set("c");
  expect(flush()).toBe("waits");
  await endWrite();
  expect([flush(), writes.durableIndex]).toEqual(["done", 2n]);
});

test("what is done between writes has the file for itself, in the order in which it was asked for", async () => {
  const { writes, set, begun, endWrite } = await start({ flushDelayMs: 0 });
  await set("a");
  const running: (() => void)[] = [];
  const work = () => writes.betweenWrites(() => new Promise<void>((resolve) => running.push(resolve)));
  const works = [work(), work()].map(progressOf);
  await set("b");
  expect(running).toHaveLength(0);
  await endWrite();
  for (const progress of works) {
    expect([running.length, progress(), begun()]).toEqual([1, "waits", ["a"]]);
    running.shift()?.();
    await nextTurn();
    expect(progress()).toBe("done");
  }
  expect(begun()).toEqual(["a", "b"]);
});

test("what fails between writes is told to its caller alone, and causes no write", async () => {
  const { writes, failures, begun } = await start();
  await expect(writes.betweenWrites(() => Promise.reject(new Error("no luck")))).rejects.toThrow("no luck");
  expect(await writes.betweenWrites(async () => "result")).toBe("result");
  await nextTurn();
  expect({ failures, begun: begun() }).toEqual({ failures: [], begun: [] });
});

test("a write that fails is the last one, and everybody who waits for a later one hears of it", async () => {
  const { writes, set, begun, endWrite } = await start({ flushDelayMs: 0, maxUnflushedBytes: 1 });
  const snapshots = [];
  for (const key of "abc") {
    await set(key);
    snapshots.push(writes.snapshot().write(async () => {}));
  }
  const others = [writes.flush(), writes.waitForCapacity(), writes.betweenWrites(async () => {})];
  const waiting = [...snapshots, ...others].map(progressOf);
  await endWrite(new Error("the disk is broken"));
  expect(waiting.map((progress) => progress())).toEqual(waiting.map(() => "Error: the disk is broken"));
  await expect(writes.flush()).rejects.toThrow("the disk is broken");
  // LMDB ends its read transaction by a timer.
  await vi.advanceTimersByTimeAsync(1);
  expect([writes.durableIndex, begun(), vi.getTimerCount()]).toEqual([0n, ["a"], 0]);
});

test("a snapshot that is given up before anybody writes it troubles nobody, and pins nothing", async () => {
  const { writes, store, failures, set, endWrite } = await start();
  const pinning = vi.spyOn(store, "pin");
  await set("a");
  writes.snapshot().release();
  await endWrite();
  expect([pinning.mock.calls, failures]).toEqual([[], []]);
});

test("a snapshot for which the file cannot be opened fails alone", async () => {
  const { writes, store, failures, set, endWrite } = await start();
  vi.spyOn(store, "pin").mockImplementation(() => {
    throw new Error("too many open files");
  });
  await set("a");
  const written = progressOf(writes.snapshot().write(async () => {}));
  await endWrite();
  expect([written(), writes.durableIndex, failures]).toEqual(["Error: too many open files", 1n, []]);
});

test("no snapshot is made of a file that has another state than it should", async () => {
  const { writes, store, failures, set, endWrite } = await start();
  const release = vi.fn();
  vi.spyOn(store, "pin").mockReturnValue({
    state: store.readState(),
    page: () => [],
    release,
  });
  await set("a");
  const written = progressOf(writes.snapshot().write(async () => {}));
  await endWrite();
  expect(written()).toMatch(/^Error/);
  expect(failures).toEqual([expect.any(InvariantViolation)]);
  expect(release).toHaveBeenCalledOnce();
});
