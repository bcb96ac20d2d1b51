// The writer deletes entries that no longer belong to any log in the background, without delaying writes.

import { describe, expect, test, vi } from "vitest";
import { Garbage } from "../../../../src/raft/storage/log/garbage.js";
import { entriesOf } from "../support.js";
import { Disk } from "./manual-disk.js";

describe("dead keys", () => {
  test("deletion runs in bounded slices, smaller while a write is waiting", async () => {
    const garbage = new Garbage();
    garbage.add(1n, 5000n);
    const disk = new Disk({ garbage, first: 5001n });
    const collected = disk.writer.garbageCollected();
    await disk.settle();
    expect(disk.commits[0]?.garbage).toEqual({ from: 1n, to: 2000n });
    const written = disk.log.enqueue({ entries: entriesOf(5001, 5001, 1) });
    disk.finish();
    await disk.settle();
    expect(disk.commits[1]?.garbage).toEqual({ from: 2001n, to: 2256n });
    for (let batch = 0; batch < 3; batch += 1) {
      disk.finish();
      await disk.settle();
    }
    await written;
    await collected;
    expect(disk.commits.slice(2).map((commit) => commit.garbage)).toEqual([
      { from: 2257n, to: 4256n },
      { from: 4257n, to: 5000n },
    ]);
  });

  test("keys left by a crash are deleted automatically", async () => {
    const garbage = new Garbage();
    garbage.add(1n, 10n);
    const disk = new Disk({ garbage, first: 11n });
    await disk.settle();
    expect(disk.commits.map((commit) => commit.garbage)).toEqual([{ from: 1n, to: 10n }]);
  });

  test("keys shared by groups are deleted in the same slices until the file closes", async () => {
    const disk = new Disk();
    disk.isCollecting = true;
    const collected = vi.fn();
    void disk.writer.garbageCollected().then(collected);
    await disk.settle();
    void disk.log.enqueue({ entries: entriesOf(1, 1, 1) });
    disk.finish();
    await disk.settle();
    expect(collected).not.toHaveBeenCalled();
    void disk.log.enqueue({ entries: entriesOf(2, 2, 1) });
    disk.writer.stopCollecting();
    await disk.settle();
    expect(collected).toHaveBeenCalled();
    for (let batch = 0; batch < 2; batch += 1) {
      disk.finish();
      await disk.settle();
    }
    expect(disk.garbageLimits).toEqual([2000, 256, 0]);
  });

  test("waiting for deletion ends when a new file no longer has the keys", async () => {
    const disk = new Disk();
    disk.isCollecting = true;
    const collected = vi.fn();
    void disk.writer.garbageCollected().then(collected);
    for (const isCollecting of [true, false]) {
      disk.isCollecting = isCollecting;
      disk.writer.garbageChanged();
      await disk.settle();
      expect(collected).toHaveBeenCalledTimes(isCollecting ? 0 : 1);
    }
  });

  test("waiting for deletion rejects when the writer has failed", async () => {
    const disk = new Disk();
    disk.isCollecting = true;
    disk.writer.fail(new Error("the disk is gone"));
    await expect(disk.writer.garbageCollected()).rejects.toThrow("the disk is gone");
  });

  test("pending deletions do not block stop()", async () => {
    const garbage = new Garbage();
    garbage.add(1n, 50_000n);
    const disk = new Disk({ garbage, first: 50_001n });
    const collected = disk.writer.garbageCollected();
    await disk.settle();
    const stopped = disk.writer.stop();
    disk.finish();
    await disk.settle();
    await stopped;
    await collected;
    expect(disk.commits).toHaveLength(1);
  });
});
