// A group's log has one user at a time, and a failed open can be retried. Uses real LMDB.

import { expect, onTestFinished, test, vi } from "vitest";
import { findHolder } from "../../../src/raft/storage/folder-lock.js";
import { LogEnvironment } from "../../../src/raft/storage/log/environment.js";
import { SnapshotFiles } from "../../../src/raft/storage/snapshots/snapshot-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { contents, entriesOf, numbered, openGroup, openGroups, writeOf } from "./support.js";

test.each([
  ["is new", 4n],
  ["already exists", 3n],
  ["is the folder's default group", 0n],
])("a failed open can be retried for a group that %s", async (_, groupId) => {
  const dir = temporaryFolder();
  const before = await openGroups(dir);
  for (const id of [0n, 3n]) await (await openGroup(before, id)).append(writeOf(entriesOf(2, 5, 1)));
  await before.close();
  let isBroken = true;
  const log = () => {
    if (isBroken) throw new Error("the logger is broken");
  };
  const logs = await openGroups(dir, { logger: { debug: log, info: log, warn: log, error: log } });
  for (let attempt = 0; attempt < 2; attempt += 1)
    await expect(openGroup(logs, groupId)).rejects.toThrow("the logger is broken");
  isBroken = false;
  const opened = await openGroup(logs, groupId);
  const next = Number(opened.storage.lastIndex()) + 1;
  await opened.append(writeOf(entriesOf(next, 9, 1)));
  expect(contents(opened)).toEqual(numbered(2, 9, 1));
});

test("a group cannot be opened twice at the same time", async () => {
  const logs = await openGroups(temporaryFolder());
  const log = await openGroup(logs, 3n);
  await expect(openGroup(logs, 3n)).rejects.toMatchObject({ code: "locked" });
  await log.close();
  const snapshots = await SnapshotFiles.open(temporaryFolder());
  // Group 3 exists, and group 4 is new.
  for (const groupId of [3n, 4n]) {
    const both = await Promise.allSettled([1, 2].map(() => openGroup(logs, groupId, { snapshots })));
    expect(both).toEqual([
      expect.objectContaining({ status: "fulfilled" }),
      { status: "rejected", reason: expect.objectContaining({ code: "locked" }) },
    ]);
  }
});

test("a group opened while the folder is closing is persisted and closed", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const snapshots = await SnapshotFiles.open(temporaryFolder());
  const [log] = await Promise.all([logs.openGroup(3n, { snapshots }), logs.close()]);
  await expect(log.append(writeOf(entriesOf(1, 1, 1)))).rejects.toMatchObject({ code: "closed" });
  expect((await openGroups(dir)).groupIds).toEqual([3n]);
});

test.each(["opened", "removed"])(
  "closing unlocks the folder even if a group fails to be %s meanwhile",
  async (what) => {
    const dir = temporaryFolder();
    const logs = await openGroups(dir);
    const snapshots = await SnapshotFiles.open(temporaryFolder());
    await logs.openGroup(3n, { snapshots });
    const write = vi.spyOn(LogEnvironment.prototype, "write").mockRejectedValue(new Error("EIO"));
    onTestFinished(() => write.mockRestore());
    const call = what === "opened" ? logs.openGroup(4n, { snapshots }) : logs.removeGroup(3n);
    await Promise.all([expect(call).rejects.toMatchObject({ code: "writeFailed" }), logs.close()]);
    expect(await findHolder(dir)).toBeUndefined();
    await expect(
      logs.compactFile(),
      "the write failure takes precedence over the closed error",
    ).rejects.toMatchObject({ code: "writeFailed" });
  },
);
