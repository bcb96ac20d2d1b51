// When changes are flushed, and which callers wait for that. Uses fake timers and a disk whose writes the test completes.

import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import { InvariantViolation } from "../../../src/raft/core/errors.js";
import { encodeSet } from "../../../src/store/kv/commands/kv-command.js";
import { KvStore } from "../../../src/store/kv/disk/kv-store.js";
import type { KvWriteLimits } from "../../../src/store/kv/disk/kv-write-limits.js";
import { KvState } from "../../../src/store/kv/kv-state.js";
import { KvWriteBehind } from "../../../src/store/kv/kv-write-behind.js";
import { toError } from "../../../src/util/thrown.js";
import { finish } from "../../../src/util/work.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

const MIB = 1024 * 1024;

async function start(limits: KvWriteLimits = {}) {
  const store = await KvStore.create(join(temporaryFolder(), "state.mdb"));
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  onTestFinished(() => {
    vi.useRealTimers();
    return store.close();
  });
  const inFlight: { resolve(): void; reject(error: Error): void }[] = [];
  const writing = vi
    .spyOn(store, "write")
    .mockImplementation(() => new Promise((resolve, reject) => inFlight.push({ resolve, reject })));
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
    /** The keys of each write started so far. */
    started: () => writing.mock.calls.map(([rows]) => rows.map(({ key }) => key).join("")),
    endWrite: async (error?: Error) => {
      const write = inFlight.shift() ?? expect.fail("no write is in flight");
      if (error === undefined) write.resolve();
      else write.reject(error);
      await nextTurn();
    },
  };
}

/** Returns a function that reports `waits`, `done` or the error. */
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
])("with %o, flushes %i ms after the first change despite later ones", async (limits, delayMs) => {
  const { set, started, endWrite } = await start(limits);
  for (const before of [[], ["ab"]]) {
    await set("a");
    await vi.advanceTimersByTimeAsync(delayMs - 1);
    await set("b");
    expect(started()).toEqual(before);
    await vi.advanceTimersByTimeAsync(1);
    expect(started()).toEqual([...before, "ab"]);
    await endWrite();
    expect(vi.getTimerCount()).toBe(0);
  }
});

test("without a delay a change is written as soon as the disk is free", async () => {
  const { set, started, endWrite } = await start({ flushDelayMs: 0 });
  for (const key of "abc") await set(key);
  expect(started()).toEqual(["a"]);
  await endWrite();
  expect(started()).toEqual(["a", "bc"]);
});

test("flushes 8 MiB as soon as the disk is free, and the remainder after the delay", async () => {
  const { set, started, endWrite } = await start();
  await set("a", 8 * MIB - 1_000);
  expect(started()).toEqual([]);
  for (const key of "bc") await set(key, 1_000);
  await set("d", 8 * MIB);
  await set("e");
  await endWrite();
  await endWrite();
  expect(started()).toEqual(["ab", "cd"]);
  await vi.advanceTimersByTimeAsync(2_000);
  expect(started()).toEqual(["ab", "cd", "e"]);
});

test("waitForCapacity resolves as soon as enough writes have completed", async () => {
  const { writes, set, endWrite } = await start({ flushBytes: 1_000, maxUnflushedBytes: 2_000 });
  for (const key of "abc") await set(key, 1_000);
  const capacity = progressOf(writes.waitForCapacity());
  await endWrite();
  expect(capacity()).toBe("waits");
  await endWrite();
  expect(capacity()).toBe("done");
});

test("a flush waits only for changes applied before it", async () => {
  const { writes, set, endWrite } = await start({ flushDelayMs: 0 });
  for (const key of "ab") await set(key);
  const flush = progressOf(writes.flush());
  await endWrite();
  await set("c");
  expect(flush()).toBe("waits");
  await endWrite();
  expect([flush(), writes.durableIndex]).toEqual(["done", 2n]);
});

test("betweenWrites tasks run exclusively and in order", async () => {
  const { writes, set, started, endWrite } = await start({ flushDelayMs: 0 });
  await set("a");
  const running: (() => void)[] = [];
  const work = () => writes.betweenWrites(() => new Promise<void>((resolve) => running.push(resolve)));
  const works = [work(), work()].map(progressOf);
  await set("b");
  expect(running).toHaveLength(0);
  await endWrite();
  for (const progress of works) {
    expect([running.length, progress(), started()]).toEqual([1, "waits", ["a"]]);
    running.shift()?.();
    await nextTurn();
    expect(progress()).toBe("done");
  }
  expect(started()).toEqual(["a", "b"]);
});

test("a failing betweenWrites task rejects only its caller and causes no write", async () => {
  const { writes, failures, started } = await start();
  await expect(writes.betweenWrites(() => Promise.reject(new Error("write failed")))).rejects.toThrow(
    "write failed",
  );
  expect(await writes.betweenWrites(async () => "result")).toBe("result");
  await nextTurn();
  expect({ failures, started: started() }).toEqual({ failures: [], started: [] });
});

test("a failed write stops further writes and rejects all waiters", async () => {
  const { writes, set, started, endWrite } = await start({ flushDelayMs: 0, maxUnflushedBytes: 1 });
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
  // LMDB ends its read transaction with a timer.
  await vi.advanceTimersByTimeAsync(1);
  expect([writes.durableIndex, started(), vi.getTimerCount()]).toEqual([0n, ["a"], 0]);
});

test("a snapshot released before it is written pins nothing and causes no failure", async () => {
  const { writes, store, failures, set, endWrite } = await start();
  const pinning = vi.spyOn(store, "pin");
  await set("a");
  writes.snapshot().release();
  await endWrite();
  expect([pinning.mock.calls, failures]).toEqual([[], []]);
});

test("a snapshot that cannot open the file does not fail the store", async () => {
  const { writes, store, failures, set, endWrite } = await start();
  vi.spyOn(store, "pin").mockImplementation(() => {
    throw new Error("too many open files");
  });
  await set("a");
  const written = progressOf(writes.snapshot().write(async () => {}));
  await endWrite();
  expect([written(), writes.durableIndex, failures]).toEqual(["Error: too many open files", 1n, []]);
});

test("a snapshot fails if the file's state is not the expected one", async () => {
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
