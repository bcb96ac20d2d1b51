// Tests how writes share batches, and what happens when one fails or hangs. The test controls the commit function and the clock,
// so it can produce any order of events.

import { fromBinary } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { HardStateSchema } from "../../../../src/gen/eraftpb_pb.js";
import { newHardState } from "../../../../src/raft/core/messages.js";
import { Garbage } from "../../../../src/raft/storage/log/garbage.js";
import type { GroupLogChange } from "../../../../src/raft/storage/log/group-change.js";
import { GroupWriter } from "../../../../src/raft/storage/log/group-writer.js";
import { RECORD_KEYS } from "../../../../src/raft/storage/log/records/keys.js";
import { ENTRY_HEADER_BYTES } from "../../../../src/raft/storage/log/records/run-codec.js";
import { StorageFault } from "../../../../src/raft/storage/storage-fault.js";
import { failureOf } from "../../../support/failure.js";
import { propertyRuns } from "../../../support/property.js";
import { entriesOf } from "../support.js";
import { Disk, WATCHDOG_MS } from "./manual-disk.js";

describe("writing", () => {
  test("writes that arrive while a batch is in flight share the next batch", async () => {
    const disk = new Disk();
    const order: number[] = [];
    const write = (index: number) =>
      disk.log.enqueue({ entries: entriesOf(index, index, 1) }).then(() => order.push(index));
    const first = write(1);
    await disk.settle();
    const writes = [first, ...[2, 3, 4, 5].map(write)];
    await disk.settle();
    expect(disk.commits.map(indexesOf)).toEqual([[1]]);
    disk.finish();
    await disk.settle();
    expect(order).toEqual([1]);
    expect(disk.commits.map(indexesOf)).toEqual([[1], [2, 3, 4, 5]]);
    disk.finish();
    await Promise.all(writes);
    expect(order).toEqual([1, 2, 3, 4, 5]);
    expect(disk.writer.counts).toMatchObject({ batches: 2, changes: 5 });
  });

  test("callers acknowledged together share the next batch, even if some are slower", async () => {
    const disk = new Disk();
    const write = async (steps: number): Promise<void> => {
      for (let round = 1n; round <= 2n; round += 1n) {
        await disk.log.enqueue({ hardState: newHardState(round, 0n, 0n) });
        for (let step = 0; step < steps; step += 1) await Promise.resolve();
      }
    };
    const writers = [0, 1, 5, 12].map(write);
    for (let batch = 0; batch < 2; batch += 1) {
      await disk.settle();
      disk.finish();
    }
    await disk.settle();
    expect(disk.writer.counts).toEqual({ batches: 2, changes: 8 });
    await Promise.all(writers);
  });

  test("a batch respects its size limit without splitting a change", async () => {
    const disk = new Disk();
    const megabyte = 1024 * 1024;
    const writes = [1, 2, 3].map((index) =>
      disk.log.enqueue({ entries: entriesOf(index * 2 - 1, index * 2, 1, 3 * megabyte) }),
    );
    for (let batch = 0; batch < 3; batch += 1) {
      await disk.settle();
      disk.finish();
    }
    await Promise.all(writes);
    expect(disk.commits.map(indexesOf)).toEqual([
      [1, 2],
      [3, 4],
      [5, 6],
    ]);
  });

  test("reports a batch's bytes, including snapshots, after updating its groups", async () => {
    const disk = new Disk();
    const snapshot = new Uint8Array(2_400_000);
    for (const index of [10n, 20n]) void disk.log.enqueue({ reset: { index, term: 1n }, snapshot });
    void disk.log.enqueue({ entries: entriesOf(21, 22, 1, 100) });
    for (let batch = 0; batch < 3; batch += 1) {
      await disk.settle();
      expect(disk.reports).toHaveLength(batch);
      disk.finish();
    }
    expect(disk.reports).toEqual([
      { bytes: 2_400_000, last: 10n },
      { bytes: 2_400_000 + 2 * (ENTRY_HEADER_BYTES + 100), last: 22n },
    ]);
  });

  test("each group appears once per batch, with as many changes as fit", async () => {
    const disk = new Disk();
    const other = new GroupWriter(disk.writer, 7n, disk.log);
    const write = (group: GroupWriter, index: number) =>
      void group.enqueue({ entries: entriesOf(index, index, 1, 1_200_000) });
    for (const index of [1, 2, 3]) for (const group of [other, disk.log]) write(group, index);
    await disk.settle();
    disk.finish();
    await disk.settle();
    expect([other.extent.last, disk.log.extent.last]).toEqual([2n, 1n]);
    expect(disk.commits.map((change) => `${change.groupId}: ${indexesOf(change)}`)).toEqual([
      "7: 1,2",
      "0: 1",
      "0: 2,3",
      "7: 3",
    ]);
  });

  test.each([false, true])(
    "a write waits for the end of the turn only after messages: %s",
    async (followsMessages) => {
      const disk = new Disk();
      void disk.log.enqueue({ entries: entriesOf(1, 1, 1) }, followsMessages);
      await Promise.resolve();
      const commitsInTurn = disk.commits.length;
      await disk.settle();
      expect([commitsInTurn, disk.commits.length]).toEqual([followsMessages ? 0 : 1, 1]);
    },
  );

  test("a batch holds at most 4,096 changes", async () => {
    const disk = new Disk();
    const writes = Array.from({ length: 4_097 }, (_, at) =>
      disk.log.enqueue({ hardState: newHardState(1n, 0n, BigInt(at)) }),
    );
    for (let batch = 0; batch < 2; batch += 1) {
      await disk.settle();
      disk.finish();
    }
    await Promise.all(writes);
    expect(disk.writer.counts).toEqual({ batches: 2, changes: 4_097 });
  });

  test("entries without a hard state are written with the previous one", async () => {
    const disk = new Disk();
    const hardState = newHardState(2n, 3n, 0n);
    for (const change of [{ hardState }, { entries: entriesOf(1, 1, 2) }]) {
      void disk.log.enqueue(change);
      await disk.settle();
      disk.finish();
    }
    expect(disk.commits).toMatchObject([{ hardState }, { hardState }]);
  });

  test("entries that are about to be replaced are not reported as durable", async () => {
    const disk = new Disk();
    void disk.log.enqueue({ entries: entriesOf(1, 9, 1) });
    await disk.settle();
    void disk.log.enqueue({ entries: entriesOf(4, 5, 2) });
    disk.finish();
    await disk.settle();
    expect(disk.durable).toEqual([3n]);
    disk.finish();
    await disk.settle();
    expect(disk.durable).toEqual([3n, 5n]);
  });
});

test("entries reported as durable are on disk, and the last hard state survives", async () => {
  const append = fc.record({ back: fc.nat(3), count: fc.integer({ min: 1, max: 3 }), votes: fc.boolean() });
  const steps = fc.array(fc.oneof(append, fc.constantFrom("commit index", "snapshot", "disk", "disk")), {
    maxLength: 16,
    size: "max",
  });
  const run = fc.property(steps, async (chosen) => {
    const disk = new Disk();
    /** Terms by index, as last appended and as stored on disk. */
    const [appended, stored] = [new Map<number, bigint>(), new Map<number, bigint>()];
    let [boundary, last, term, commit] = [0, 0, 1, 0n];
    const finish = async () => {
      const { entries = [], replacedFrom = Infinity } = disk.commits.at(-1) ?? {};
      for (const index of stored.keys()) if (index >= replacedFrom) stored.delete(index);
      for (const entry of entries) stored.set(Number(entry.index), entry.term);
      const reports = disk.durable.length;
      disk.finish();
      await disk.settle();
      for (const durable of disk.durable.slice(reports))
        for (let index = boundary + 1; index <= Number(durable); index += 1)
          expect(stored.get(index), `${index}, durable up to ${durable}`).toBe(appended.get(index));
    };
    const nextState = () => {
      commit += 1n;
      return newHardState(BigInt(term), 0n, commit);
    };
    for (const step of chosen) {
      if (step === "disk") await finish();
      else if (step === "commit index") void disk.log.enqueueLazily(nextState());
      else if (step === "snapshot") {
        // The snapshot is before the end of the log, so old entries occupy the next indexes.
        boundary = Math.max(boundary, last - 2);
        last = boundary;
        term += 1;
        appended.clear();
        void disk.log.enqueue({ reset: { index: BigInt(boundary), term: BigInt(term) } });
      } else {
        const first = Math.max(boundary + 1, last + 1 - step.back);
        if (first <= last) term += 1;
        last = first + step.count - 1;
        for (const index of [...appended.keys()]) if (index > last) appended.delete(index);
        for (let index = first; index <= last; index += 1) appended.set(index, BigInt(term));
        const hardState = step.votes ? nextState() : undefined;
        void disk.log.enqueue({ entries: entriesOf(first, last, term), hardState });
      }
      await disk.settle();
    }
    let isFlushed = false;
    void disk.log.flush().then(() => {
      isFlushed = true;
    });
    await disk.settle();
    while (!isFlushed) await finish();
    const states = disk.commits.flatMap(({ records }) => records.get(RECORD_KEYS.hardState) ?? []);
    const newest = states.map((bytes) => fromBinary(HardStateSchema, bytes).commit).at(-1) ?? 0n;
    expect(newest, "the commit index on disk").toBe(commit);
  });
  await fc.assert(run, propertyRuns(120));
});

describe("a change to the commit index only", () => {
  test("is written with the next batch instead of its own", async () => {
    const disk = new Disk();
    await disk.log.enqueueLazily(newHardState(1n, 0n, 1n));
    await disk.log.enqueueLazily(newHardState(1n, 0n, 2n));
    await disk.settle();
    expect(disk.commits).toEqual([]);
    const written = disk.log.enqueue({ entries: entriesOf(1, 3, 1) });
    await disk.settle();
    disk.finish();
    await written;
    expect(disk.commits).toHaveLength(1);
    expect(disk.commits[0]?.records.get(RECORD_KEYS.hardState)).toEqual(new Uint8Array([8, 1, 24, 2]));
  });

  test("resolves only after all earlier writes", async () => {
    const disk = new Disk();
    const order: string[] = [];
    void disk.log.enqueue({ entries: entriesOf(1, 1, 1) }).then(() => order.push("entries"));
    void disk.log.enqueueLazily(newHardState(1n, 0n, 1n)).then(() => order.push("commit index"));
    await disk.settle();
    expect(order).toEqual([]);
    disk.finish();
    await disk.settle();
    expect(order).toEqual(["entries", "commit index"]);
  });
});

describe("exclusive tasks", () => {
  test("can run back to back", async () => {
    const disk = new Disk();
    const order: string[] = [];
    const ran = (async () => {
      for (const name of ["first", "second", "third"]) {
        await disk.writer.exclusively(async () => {
          order.push(name);
        });
      }
    })();
    await disk.settle();
    await ran;
    expect(order).toEqual(["first", "second", "third"]);
  });

  test("run before queued changes, and may fail without stopping the writer", async () => {
    const disk = new Disk();
    const written = disk.log.enqueue({ entries: entriesOf(1, 1, 1) });
    const counted = disk.writer.exclusively(async () => disk.commits.length);
    const failed = expect(disk.writer.exclusively(() => Promise.reject(new Error("EIO")))).rejects.toThrow(
      "EIO",
    );
    await disk.settle();
    disk.finish();
    expect(await counted).toBe(0);
    await Promise.all([failed, written]);
    expect(disk.fatal).toEqual([]);
  });

  test("stop the writer if they fail while writing to the file", async () => {
    const disk = new Disk();
    const failed = outcome(disk.writer.writeExclusively(() => Promise.reject(new Error("no space"))));
    await disk.settle();
    expect(await failed).toMatchObject({ code: "writeFailed", message: expect.stringContaining("no space") });
    expect(disk.fatal).toEqual([await failed]);
    expect(await outcome(disk.log.enqueue({ entries: entriesOf(1, 1, 1) }))).toBe(await failed);
  });

  test("block writes, and time out if they hang", async () => {
    const disk = new Disk();
    const stuck = outcome(disk.writer.exclusively(() => new Promise<void>(() => {})));
    await disk.settle();
    const written = outcome(disk.log.enqueue({ entries: entriesOf(1, 1, 1) }));
    await disk.settle();
    expect(disk.commits).toEqual([]);
    disk.passTime(WATCHDOG_MS);
    expect(await stuck).toMatchObject({ code: "writeStalled" });
    expect(await written).toMatchObject({ code: "writeStalled" });
  });
});

test("stop() resolves only after all queued changes are written", async () => {
  const disk = new Disk();
  const writes = [disk.log.enqueue({ entries: entriesOf(1, 1, 1) })];
  await disk.settle();
  writes.push(disk.log.enqueue({ entries: entriesOf(2, 2, 1) }));
  let isStopped = false;
  const stopped = disk.writer.stop().then(() => {
    isStopped = true;
  });
  for (let batch = 1; batch <= 2; batch += 1) {
    await disk.settle();
    expect([disk.commits.length, isStopped]).toEqual([batch, false]);
    disk.finish();
  }
  await disk.settle();
  expect(isStopped).toBe(true);
  await Promise.all([...writes, stopped]);
  expect(disk.timers).toBe(0);
});

describe("write failures", () => {
  test("the first failure rejects all queued and later writes", async () => {
    const disk = new Disk();
    const first = outcome(disk.log.enqueue({ entries: entriesOf(1, 1, 1) }));
    await disk.settle();
    const second = outcome(disk.log.enqueue({ entries: entriesOf(2, 2, 1) }));
    const lazy = outcome(disk.log.enqueueLazily(newHardState(1n, 0n, 1n)));
    disk.fail(new Error("the disk is gone"));
    const faults = await Promise.all([first, second, lazy, outcome(disk.log.enqueue({ entries: [] }))]);
    for (const fault of faults) {
      expect(fault).toMatchObject({
        code: "writeFailed",
        message: expect.stringContaining("the disk is gone"),
      });
    }
    expect(disk.fatal).toMatchObject([{ file: "test.mdb", cause: { message: "the disk is gone" } }]);
    await disk.settle();
    expect(await outcome(disk.log.enqueueLazily(newHardState(1n, 0n, 2n)))).toBe(faults[0]);
    expect([disk.commits.length, disk.writer.counts.batches, disk.reports]).toEqual([1, 0, []]);
    await disk.writer.stop();
  });

  test.each([
    ["No space left on device", () => Promise.reject(new Error("No space left on device"))],
    ["Commit failed", () => Promise.resolve()],
  ])("the error includes lmdb's commitError, if there is one: %s", async (messagePart, reason) => {
    const disk = new Disk();
    const written = outcome(disk.log.enqueue({ entries: entriesOf(1, 1, 1) }));
    await disk.settle();
    disk.fail(Object.assign(new Error("Commit failed"), { commitError: reason() }));
    expect(await written).toMatchObject({ message: expect.stringContaining(messagePart) });
    expect(disk.timers).toBe(0);
  });

  test("an internal error stops the writer like a disk error", async () => {
    const disk = new Disk();
    const written = disk.log.enqueue({ entries: entriesOf(1, 1, 1) });
    await disk.settle();
    disk.durable.push = () => {
      throw new Error("an invariant is broken");
    };
    disk.finish();
    await expect(written).rejects.toThrow("an invariant is broken");
    expect(disk.fatal).toEqual([disk.writer.failure]);
  });

  test("pending writes are rejected even if onFatal throws", async () => {
    const disk = new Disk();
    disk.fatal.push = () => {
      throw new Error("a bug in the application");
    };
    const written = outcome(disk.log.enqueue({ entries: entriesOf(1, 1, 1) }));
    await disk.settle();
    disk.fail(new Error("the disk is gone"));
    expect(await written).toMatchObject({ code: "writeFailed" });
    await disk.writer.stop();
  });

  test("waiting for lmdb's commitError times out", async () => {
    const disk = new Disk();
    const written = outcome(disk.log.enqueue({ entries: entriesOf(1, 1, 1) }));
    await disk.settle();
    disk.fail(Object.assign(new Error("Commit failed"), { commitError: new Promise(() => {}) }));
    await disk.settle();
    disk.passTime(WATCHDOG_MS);
    expect(await written).toMatchObject({ message: expect.stringContaining("Commit failed") });
  });

  test.each([
    ["done", (disk: Disk) => disk.finish()],
    ["refused", (disk: Disk) => disk.fail(new Error("the disk is gone"))],
  ])("a timed-out write is fatal even if it is later %s", async (_end, end) => {
    const disk = new Disk();
    const written = outcome(disk.log.enqueue({ entries: entriesOf(1, 1, 1) }));
    await disk.settle();
    disk.passTime(WATCHDOG_MS - 1);
    await disk.settle();
    expect(disk.fatal).toEqual([]);
    disk.passTime(1);
    expect(await written).toMatchObject({ code: "writeStalled" });
    expect(disk.fatal).toHaveLength(1);
    // The late result is ignored.
    end(disk);
    await disk.settle();
    expect(disk.durable).toEqual([]);
    expect(disk.fatal).toHaveLength(1);
    await disk.writer.stop();
  });
});

/** Every awaitable call, and whether it rejects when the writer fails. */
const WAITS: Readonly<Record<string, { wait: (disk: Disk) => Promise<unknown>; isRefused: boolean }>> = {
  "a change": { wait: ({ log }) => log.enqueue({ entries: entriesOf(5002, 5002, 1) }), isRefused: true },
  "a flush": { wait: ({ log }) => log.flush(), isRefused: false },
  "an exclusive task": { wait: ({ writer }) => writer.exclusively(async () => {}), isRefused: true },
  "an exclusive write": {
    wait: ({ writer }) => writer.writeExclusively(async () => {}),
    isRefused: true,
  },
  "dead keys": { wait: ({ writer }) => writer.garbageCollected(), isRefused: false },
  "the writer's stop": { wait: ({ writer }) => writer.stop(), isRefused: false },
};

describe("pending calls", () => {
  const inFlight: Readonly<Record<string, (disk: Disk) => unknown>> = {
    "a batch": ({ log }) => log.enqueue({ entries: entriesOf(5001, 5001, 1) }).catch(() => {}),
    "the deletion of dead keys": () => {},
    "an exclusive task": ({ writer }) => writer.exclusively(() => new Promise(() => {})).catch(() => {}),
  };
  const cases = Object.keys(inFlight).flatMap((name) =>
    Object.keys(WAITS).map((what) => [name, what] as const),
  );

  test.each(cases)("when %s hangs, waiting for %s settles", async (name, what) => {
    const garbage = new Garbage();
    garbage.add(1n, 5000n);
    const disk = new Disk({ garbage, first: 5001n });
    inFlight[name]?.(disk);
    await disk.settle();
    let result: string | undefined;
    WAITS[what]?.wait(disk).then(
      () => {
        result = "done";
      },
      (error: StorageFault) => {
        result = error.code;
      },
    );
    await disk.settle();
    disk.passTime(WATCHDOG_MS);
    await disk.settle();
    expect(result).toBe(WAITS[what]?.isRefused === true ? "writeStalled" : "done");
    expect(disk.fatal).toHaveLength(1);
    expect(disk.timers).toBe(0);
  });
});

test.each(Object.keys(WAITS))("after a failure, waiting for %s settles", async (what) => {
  const garbage = new Garbage();
  garbage.add(1n, 5000n);
  const disk = new Disk({ garbage, first: 5001n });
  await disk.settle();
  disk.fail(new Error("the disk is gone"));
  await disk.settle();
  let isSettled = false;
  const onSettled = (): void => {
    isSettled = true;
  };
  WAITS[what]?.wait(disk).then(onSettled, onSettled);
  await disk.settle();
  expect(isSettled).toBe(true);
});

function indexesOf(change: GroupLogChange): number[] {
  return change.entries.map((entry) => Number(entry.index));
}

function outcome(promise: Promise<void>): Promise<StorageFault> {
  return failureOf(promise, StorageFault);
}
