// How the writer deletes entries that belong to no log any more: beside what callers wait for, and never in their way.

import { describe, expect, test, vi } from "vitest";
import { Garbage } from "../../../src/storage/log/garbage.js";
import { entriesOf } from "../support.js";
import { Disk } from "./manual-disk.js";

describe("dead keys", () => {
  test("are deleted a bounded number at a time, fewer when somebody waits", async () => {
    const garbage = new Garbage();
    garbage.add(1n, 5000n);
    const disk = new Disk({ garbage, first: 5001n });
    const collected = disk.writer.garbageCollected();
    await disk.settle();
    expect(disk.commits[0]?.removals).toHaveLength(2000);
    const written = disk.log.enqueue({ entries: entriesOf(5001, 5001, 1) });
    disk.finish();
    await disk.settle();
    expect(disk.commits[1]?.removals).toHaveLength(256);
    for (let batch = 0; batch < 3; batch += 1) {
      disk.finish();
      await disk.settle();
    }
    await written;
    await collected;
    expect(disk.commits.flatMap((commit) => commit.removals.map(Number)).sort((a, b) => a - b)).toEqual(
      Array.from({ length: 5000 }, (_, at) => at + 1),
    );
  });

  test("that a crash has left go without being asked for", async () => {
    const garbage = new Garbage();
    garbage.add(1n, 10n);
    const disk = new Disk({ garbage, first: 11n });
    await disk.settle();
    expect(disk.commits.map(({ removals }) => removals.length)).toEqual([10]);
  });

  test("that groups share are deleted in the same way, and none once the file is being closed", async () => {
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

  test("are not waited for any more when another file does not have them", async () => {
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

  test("are not said to be gone when the writer has failed", async () => {
    const disk = new Disk();
    disk.isCollecting = true;
    disk.writer.fail(new Error("the disk is gone"));
    await expect(disk.writer.garbageCollected()).rejects.toThrow("the disk is gone");
  });

  test("do not keep the writer from stopping", async () => {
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
