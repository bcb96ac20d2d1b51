// The guard detects a filling disk or quota in two stages before a write fails, and detects when space is available again. It is
// tested with fake sizes first, then with a real log whose compaction frees the space.

import fileSystem from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import type { SpaceState } from "../../../src/raft/runtime/ports/log.js";
import {
  completeSpaceLimits,
  freeBytesOf,
  freeSpaceIn,
  SpaceGuard,
  type SpaceLimits,
} from "../../../src/raft/storage/space-guard.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { testUnlessWindows } from "../../support/windows-rules.js";
import { entriesOf, MEMBERS, openGroup, openGroups, openLog, WITHOUT_TIMERS, writeOf } from "./support.js";

const MIB = 1024 ** 2;
const LIMITS: SpaceLimits = { quotaBytes: 1000, minFreeBytes: 400, reserveBytes: 100 };

function guarded(limits: Partial<SpaceLimits> = LIMITS, resultBytes = 0) {
  const results = {
    resultBytes,
    maxBytes: 0,
    resize: (bytes: number) => void Object.assign(results, { maxBytes: bytes }),
  };
  const disk = { used: 0, free: 10_000, checks: 0 };
  const clock = new ManualClock();
  const guard = new SpaceGuard({
    limits,
    results,
    usedBytes: () => disk.used,
    freeBytes: async () => {
      disk.checks += 1;
      return disk.free;
    },
    after: (delayMs, run) => clock.after(delayMs, run),
  });
  const notified: SpaceState[] = [];
  guard.watch((state) => notified.push(state));
  const at = async (used: number, free: number): Promise<SpaceState> => {
    Object.assign(disk, { used, free });
    await guard.check();
    return guard.state;
  };
  return { guard, disk, clock, notified, results, at };
}

test("the quota leads to full, then exhausted, and to ok again 10% below it", async () => {
  const { at } = guarded();
  expect(await at(999, 10_000)).toBe("ok");
  expect(await at(1000, 10_000)).toBe("full");
  expect(await at(1100, 10_000)).toBe("exhausted");
  expect(await at(1001, 10_000)).toBe("exhausted");
  expect(await at(999, 10_000)).toBe("full");
  expect(await at(900, 10_000)).toBe("full");
  expect(await at(899, 10_000)).toBe("ok");
  expect(await at(999, 10_000)).toBe("ok");
});

test.each([
  { used: 100, free: 10_000, state: "ok", maxBytes: 125 },
  { used: 1000, free: 10_000, state: "ok", maxBytes: 50 },
  { used: 1100, free: 10_000, state: "full", maxBytes: 0 },
  { used: 100, free: 420, state: "ok", maxBytes: 60 },
])("kept results fill no quota, and get half of the space that other data leaves: %o", async (row) => {
  const { at, results } = guarded(LIMITS, 100);
  expect([await at(row.used, row.free), results.maxBytes]).toEqual([row.state, row.maxBytes]);
});

test("low free space leads to full, then exhausted, and to ok again 25% above it", async () => {
  const { at } = guarded();
  expect(await at(0, 400)).toBe("ok");
  expect(await at(0, 399)).toBe("full");
  expect(await at(0, 299)).toBe("exhausted");
  expect(await at(0, 399)).toBe("exhausted");
  expect(await at(0, 400)).toBe("full");
  expect(await at(0, 499)).toBe("full");
  expect(await at(0, 500)).toBe("ok");
});

test("notifies listeners of every change, and of every check while action is needed", async () => {
  const { at, notified } = guarded();
  for (const used of [0, 499, 1000, 1000, 1200, 0, 0, 500, 500, 0, 0]) await at(used, 10_000);
  expect(notified).toEqual(["full", "full", "exhausted", "ok", "ok", "ok", "ok"]);
});

test("notifies listeners of recovered space, even if the log is small", async () => {
  const { at, notified } = guarded();
  for (const free of [399, 450, 450, 500, 500]) await at(0, free);
  expect(notified).toEqual(["full", "full", "full", "ok"]);
});

test("unsubscribing removes only that subscription, even for a shared listener", async () => {
  const { guard, at, notified } = guarded();
  const listener = (state: SpaceState) => notified.push(state);
  const notificationCounts: number[] = [];
  for (const cancel of [guard.watch(listener), guard.watch(listener)]) {
    cancel();
    cancel();
    notified.length = 0;
    await at(1000, 10_000);
    notificationCounts.push(notified.length);
  }
  // One more listener is subscribed from the start.
  expect(notificationCounts).toEqual([2, 1]);
});

test("a log is large at half its quota, or when it matches the space left", async () => {
  const { guard, at } = guarded();
  const large = async (used: number, free: number) => {
    await at(used, free);
    return guard.isLogLarge;
  };
  expect(await large(499, 10_000), "just under half its quota").toBe(false);
  expect(await large(500, 10_000), "at half its quota").toBe(true);
  expect(await large(99, 500), "just under the remaining free space").toBe(false);
  expect(await large(100, 500), "equal to the remaining free space").toBe(true);
});

test("a large log is near its limit at 75% of its quota or when free space is low", async () => {
  const { guard, at } = guarded();
  const near = async (used: number, free: number) => {
    expect(await at(used, free)).toBe("ok");
    return guard.isLogNearLimit;
  };
  expect(await near(749, 10_000), "just under three quarters of its quota").toBe(false);
  expect(await near(750, 10_000), "at three quarters of its quota").toBe(true);
  expect(await near(400, 800), "with just enough free space").toBe(false);
  expect(await near(400, 799), "with one byte too little free space").toBe(true);
  expect(await near(10, 500), "a small log on a nearly full disk").toBe(false);
});

test("checks periodically, and immediately after many bytes are written", async () => {
  const { guard, disk, clock } = guarded({ reserveBytes: 16 * MIB, minFreeBytes: 16 * MIB });
  await guard.start();
  expect(disk.checks).toBe(1);
  await clock.advance(999);
  expect(disk.checks).toBe(1);
  await clock.advance(1);
  expect(disk.checks).toBe(2);
  expect(clock.timerCount).toBe(1);
  guard.wrote(MIB);
  expect(disk.checks).toBe(2);
  guard.wrote(MIB);
  expect(disk.checks).toBe(3);
  guard.stop();
  expect(clock.timerCount).toBe(0);
});

test("checks after a fraction of the quota if that is smaller than the reserve", async () => {
  const { guard, disk } = guarded({ quotaBytes: 16 * MIB });
  guard.wrote(2 * MIB - 1);
  expect(disk.checks).toBe(0);
  guard.wrote(1);
  expect(disk.checks).toBe(1);
});

test("does not check after every small write when there is no reserve", async () => {
  const { guard, disk } = guarded({ reserveBytes: 0 });
  for (let write = 0; write < 1024; write += 1) guard.wrote(1023);
  expect(disk.checks).toBe(0);
  guard.wrote(1024);
  expect(disk.checks).toBe(1);
  // This joins the check in flight. The byte count restarts afterwards.
  await guard.check();
  guard.wrote(1023);
  expect(disk.checks).toBe(1);
});

test("assumes enough space if the free-space query fails", async () => {
  const guard = new SpaceGuard({
    limits: LIMITS,
    usedBytes: () => 0,
    freeBytes: () => Promise.reject(new Error("statfs is not supported")),
    after: () => () => {},
  });
  await guard.check();
  expect(guard.state).toBe("ok");
});

test("discards the last free-space value when the query starts failing", async () => {
  const results = [0];
  const freeBytes = async () => results.pop() ?? Promise.reject(new Error("statfs is not supported"));
  const guard = new SpaceGuard({ limits: LIMITS, usedBytes: () => 0, freeBytes, after: () => () => {} });
  await guard.check();
  expect([guard.state, guard.freeBytes]).toEqual(["exhausted", 0]);
  await guard.check();
  expect([guard.state, guard.freeBytes]).toEqual(["ok", undefined]);
  expect(await freeSpaceIn(join(temporaryFolder(), "missing"))).toBe(Number.POSITIVE_INFINITY);
});

test("stop() ignores a check in flight and schedules no more", async () => {
  const { guard, disk, clock, notified } = guarded();
  disk.used = 1000;
  const started = guard.start();
  guard.stop();
  await started;
  await guard.start();
  expect([guard.state, notified, clock.timerCount]).toEqual(["ok", [], 0]);
});

test("a listener added during a notification is first called at the next check", async () => {
  const { guard, at } = guarded();
  const late = vi.fn();
  const cancel = guard.watch(() => {
    cancel();
    guard.watch(late);
  });
  for (const used of [1000, 1100]) await at(used, 10_000);
  expect(late.mock.calls).toEqual([["exhausted"]]);
});

test.each([
  { bsize: 512, frsize: undefined },
  { bsize: MIB, frsize: 512 },
])("free space counts fragments of $frsize or blocks of $bsize, without those of root", async (sizes) => {
  const folder = temporaryFolder();
  const found = Object.assign(await fileSystem.statfs(folder), { ...sizes, bfree: 9, bavail: 7 });
  const statfs = vi.spyOn(fileSystem, "statfs").mockResolvedValue(found);
  syncBuiltinESMExports();
  onTestFinished(() => {
    statfs.mockRestore();
    syncBuiltinESMExports();
  });
  expect(await freeBytesOf(folder)).toBe(7 * 512);
  statfs.mockClear();
  const log = await openLog(folder, { clock: WITHOUT_TIMERS });
  expect(
    [log.stats().diskFreeBytes, statfs.mock.calls[0]],
    "free space is measured in the log's folder",
  ).toEqual([7 * 512, [folder]]);
});

test.each([
  [{ quotaBytes: -1 }, /quotaBytes must be 0 or more/],
  [{ quotaBytes: Number.NaN }, /quotaBytes must be 0 or more/],
  [{ reserveBytes: -1 }, /reserveBytes must be 0 or more/],
  [{ minFreeBytes: 10, reserveBytes: 11 }, /reserveBytes \(11\) must not exceed minFreeBytes/],
])("rejects invalid limits: %j", (limits, message) => {
  expect(() => guarded(limits)).toThrow(message);
});

test("an undefined limit uses the default", () => {
  const limits: unknown = Reflect.apply(completeSpaceLimits, undefined, [
    { quotaBytes: undefined, reserveBytes: 0 },
  ]);
  expect(limits).toEqual({ quotaBytes: 8192 * MIB, minFreeBytes: 256 * MIB, reserveBytes: 0 });
});

test("a log over its quota is full, accepts writes, and recovers after compaction", async () => {
  const space = { quotaBytes: MIB };
  const log = await openLog(temporaryFolder(), { bootstrap: MEMBERS, space, clock: WITHOUT_TIMERS });
  expect(log.space.state).toBe("ok");
  await log.append(writeOf(entriesOf(2, 400, 1, 4000), 400));
  await expect.poll(() => log.space.state).toBe("full");
  expect(log.stats().space).toBe("full");
  await log.append(writeOf(entriesOf(401, 402, 1, 4000), 402));
  await log.compact(390n);
  await expect.poll(() => log.space.state).toBe("ok");
});

test("compact() rechecks the space before resolving, but only if space is short", async () => {
  const freeBytes = vi.fn(async () => 2 ** 40);
  const logs = await openGroups(temporaryFolder(), { freeBytes, clock: WITHOUT_TIMERS });
  const log = await openGroup(logs, 0n);
  await log.append(writeOf(entriesOf(2, 9, 1), 9));
  await log.compact(3n);
  expect(freeBytes).toHaveBeenCalledOnce();
  await logs.close();

  freeBytes.mockResolvedValueOnce(200 * MIB).mockImplementation(() => nextTurn(2 ** 40));
  const short = await openGroups(temporaryFolder(), { freeBytes, clock: WITHOUT_TIMERS });
  const cut = await openGroup(short, 0n);
  await cut.append(writeOf(entriesOf(2, 9, 1), 9));
  expect(short.space).toBe("full");
  await cut.compact(3n);
  expect(short.space).toBe("ok");
});

testUnlessWindows(
  "a large log deletes dead entries at once, and is measured in its current file",
  async () => {
    // This is just enough space for commands.
    const freeBytes = async () => 256 * MIB;
    const logs = await openGroups(temporaryFolder(), { freeBytes, clock: WITHOUT_TIMERS });
    const log = await openGroup(logs, 7n);
    expect(await logs.compactFile()).toBe(true);
    await log.append(writeOf(entriesOf(2, 9, 1, 9_000), 9));
    await log.compact(3n);
    const { space, garbageKeys, usedBytes } = log.stats();
    expect([space, log.space.isLogLarge, garbageKeys]).toEqual(["ok", true, 0]);
    expect(log.space.figures).toMatchObject({ usedBytes });
  },
);

testUnlessWindows("a full log compacts its file at a lower threshold", async () => {
  const options = { freeBytes: async () => 200 * MIB, compactFileBytes: MIB, clock: WITHOUT_TIMERS };
  const log = await openLog(temporaryFolder(), { ...options, bootstrap: MEMBERS });
  await log.append(writeOf(entriesOf(2, 11, 1, 50_000), 11));
  await log.compact(9n);
  await expect.poll(() => log.stats(), { interval: 1 }).toMatchObject({ space: "full", fileCompactions: 1 });
});

test("a log opened on a full disk starts as full", async () => {
  const log = await openLog(temporaryFolder(), { freeBytes: async () => 200 * MIB });
  expect(log.space.state).toBe("full");
  expect(log.stats()).toMatchObject({
    space: "full",
    diskFreeBytes: 200 * MIB,
    limits: { quotaBytes: 8192 * MIB, minFreeBytes: 256 * MIB, reserveBytes: 128 * MIB },
  });
});
