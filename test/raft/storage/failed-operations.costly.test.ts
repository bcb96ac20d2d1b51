// Fails each file operation once while opening a log's folder, compacting its file or receiving a snapshot. Acknowledged data
// must survive, a retry must succeed, and nothing may be left behind.

import { existsSync, readdirSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { create, fromBinary } from "@bufbuild/protobuf";
import { expect, onTestFinished, test, vi } from "vitest";
import { SnapshotMetadataSchema } from "../../../src/gen/eraftpb_pb.js";
import { SnapshotDescriptorSchema } from "../../../src/gen/records/raft_pb.js";
import type { SnapshotReceiver, SnapshotStore } from "../../../src/raft/runtime/ports/snapshot-store.js";
import { findHolder } from "../../../src/raft/storage/folder-lock.js";
import type { GroupLogs, GroupLogsOptions } from "../../../src/raft/storage/group-logs.js";
import { LogEnvironment } from "../../../src/raft/storage/log/environment.js";
import { SnapshotFiles } from "../../../src/raft/storage/snapshots/snapshot-files.js";
import { makeFolderDurable } from "../../../src/raft/storage/storage-files.js";
import { beforeFileOperations, failEachFileOperation } from "../../support/failing-files.js";
import { openFiles } from "../../support/open-files.js";
import { storedFiles } from "../../support/stored-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import {
  contents,
  entriesOf,
  fileHandles,
  MEMBERS,
  numbered,
  openGroup,
  openGroups,
  quiet,
  writeOf,
} from "./support.js";

const OPTIONS: Partial<GroupLogsOptions> = {
  compactFileBytes: Number.POSITIVE_INFINITY,
  freeBytes: async () => 2 ** 40,
};
const GROUPS = [0n, 1n];

async function requireEntries(logs: GroupLogs, snapshots: SnapshotStore, last: number): Promise<void> {
  for (const groupId of GROUPS) {
    const log = await openGroup(logs, groupId, { snapshots });
    expect(contents(log)).toEqual(numbered(2, last, 1));
    await log.close();
  }
}

async function write(logs: GroupLogs, snapshots: SnapshotStore, first: number, last: number): Promise<void> {
  for (const groupId of GROUPS) {
    const log = await openGroup(logs, groupId, { snapshots, bootstrap: MEMBERS });
    await log.append(writeOf(entriesOf(first, last, 1)));
    await log.close();
  }
}

/** Lists the open files in `dir`. A failed call that leaves one open leaks descriptors on every retry. */
function openIn(dir: string): string[] {
  const open = process.platform === "linux" ? openFiles(dir) : [];
  return open.map((path) => path.replace(" (deleted)", "")).toSorted();
}

const LOG_FILES = ["raft.mdb", "raft.mdb-writer-lock"];

function requireNothingElse(dir: string): void {
  expect(storedFiles(dir)).toEqual(LOG_FILES);
}

function inodesIn(dir: string): readonly number[] {
  return LOG_FILES.map((name) => statSync(join(dir, name)).ino);
}

test("a failed open leaves the folder unlocked and can be retried", async () => {
  const snapshots = await SnapshotFiles.open(temporaryFolder());
  const failed = await failEachFileOperation(async (attempt, failing) => {
    const dir = join(temporaryFolder(), "log");
    // The first round opens a new folder, the second a used one.
    for (const last of [1, 20]) {
      const opened = await failing(() => openGroups(dir, OPTIONS)).catch(() => undefined);
      await opened?.close();
      const holder = existsSync(dir) ? await findHolder(dir) : undefined;
      expect(holder, `attempt ${attempt}`).toBeUndefined();
      expect(openIn(dir), `attempt ${attempt}`).toEqual([]);
      const logs = await openGroups(dir, OPTIONS);
      requireNothingElse(dir);
      if (last === 1) await write(logs, snapshots, 2, 20);
      else await requireEntries(logs, snapshots, last);
      await logs.close();
    }
  });
  expect(failed.length).toBeGreaterThan(4);
});

test("a failed file compaction loses nothing and can be retried", async () => {
  const snapshots = await SnapshotFiles.open(temporaryFolder());
  let leftovers = 0;
  const failed = await failEachFileOperation(async (attempt, failing) => {
    const dir = temporaryFolder();
    const logs = await openGroups(dir, OPTIONS);
    await write(logs, snapshots, 2, 20);
    const [openBefore, inodesBefore] = [openIn(dir), inodesIn(dir)];
    const outcome = await failing(() => logs.compactFile()).catch((error: unknown) => error);
    if (attempt === 0) expect(outcome).toBe(true);
    const isOver = outcome instanceof Error && "code" in outcome && outcome.code === "writeFailed";
    if (isOver) {
      // A restart may find the other file, so further writes to this one would be lost.
      await expect(write(logs, snapshots, 21, 30)).rejects.toMatchObject({ code: "writeFailed" });
    } else {
      if (readdirSync(dir).some((name) => name.startsWith("raft-new"))) leftovers += 1;
      if (outcome !== true) expect(inodesIn(dir)[0], `attempt ${attempt}`).toBe(inodesBefore[0]);
      await expect.poll(() => openIn(dir), { message: `attempt ${attempt}` }).toEqual(openBefore);
      await write(logs, snapshots, 21, 30);
      expect(await logs.compactFile(), `attempt ${attempt}`).toBe(true);
    }
    await logs.close();
    const again = await openGroups(dir, OPTIONS);
    requireNothingElse(dir);
    await requireEntries(again, snapshots, isOver ? 20 : 30);
    await again.close();
  });
  expect(failed).toContain("rename");
  // Files that could not be removed are cleaned up at the next start.
  expect(leftovers).toBeLessThanOrEqual(failed.filter((name) => name === "rm").length);
});

test("a compacted file never appears next to the old file's reader table", async () => {
  const dir = temporaryFolder();
  const logs = await openGroups(dir, OPTIONS);
  const moments: (readonly number[])[] = [];
  const done = beforeFileOperations(
    () => logs.compactFile(),
    (name) => {
      if (name === "rename") moments.push(inodesIn(dir));
      return undefined;
    },
  );
  expect(await done).toBe(true);
  const [file, readers] = inodesIn(dir);
  const unknown = moments.filter(
    ([earlierFile, earlierReaders]) => earlierFile === file && earlierReaders !== readers,
  );
  expect([moments.length, unknown]).toEqual([2, []]);
});

test("lmdb never creates a file on a full disk, which would crash the process", async () => {
  const full = Object.assign(new Error("ENOSPC: injected failure"), { code: "ENOSPC" });
  const onFullDisk = <T>(call: () => Promise<T>): Promise<T> =>
    beforeFileOperations(call, (name) => (name === "writeFile" ? Promise.reject(full) : undefined));
  const begin = vi.spyOn(LogEnvironment, "create");
  onTestFinished(() => begin.mockRestore());
  const dir = temporaryFolder();
  await expect(onFullDisk(() => openGroups(dir, OPTIONS))).rejects.toBe(full);
  expect(begin).not.toHaveBeenCalled();
  const logs = await openGroups(dir, OPTIONS);
  begin.mockClear();
  await expect(onFullDisk(() => logs.compactFile())).rejects.toBe(full);
  expect(begin).not.toHaveBeenCalled();
  requireNothingElse(dir);
});

const PIECE_BYTES = 1_000;
const BODY = Buffer.alloc(3 * PIECE_BYTES, "a state ");

async function sendRest(receiver: SnapshotReceiver): Promise<void> {
  while (receiver.receivedBytes < BODY.length) {
    const from = receiver.receivedBytes;
    await receiver.write(from, BODY.subarray(from, from + PIECE_BYTES));
  }
}

test("a failed snapshot creation leaves no files and can be retried", async () => {
  const metadata = create(SnapshotMetadataSchema, { index: 10n, term: 1n });
  const failed = await failEachFileOperation(async (_, failing) => {
    const dir = temporaryFolder();
    const files = await SnapshotFiles.open(dir, { freeBytes: async () => 2 ** 40 });
    const make = () => files.create(metadata, MEMBERS, (sink) => sink(BODY));
    const outcome: unknown = await failing(make).catch((error: unknown) => error);
    if (outcome instanceof Error) expect(readdirSync(dir), outcome.message).toEqual([]);
    expect(openIn(dir), String(outcome)).toEqual([]);
    const snapshot = await make();
    expect(files.latest()).toEqual(snapshot);
    expect(readdirSync(dir)).toHaveLength(1);
    expect((await SnapshotFiles.open(dir)).latest()).toEqual(snapshot);
    expect(openIn(dir), "after a start").toEqual([]);
  });
  expect(failed).toEqual(expect.arrayContaining(["open", "write", "sync", "rename"]));
});

test.each([
  { code: "ENOSPC", reported: "noSpace" },
  { code: "EDQUOT", reported: "noSpace" },
  { code: "EIO", reported: "EIO" },
])("disk error $code fails a snapshot with $reported", async ({ code, reported }) => {
  const files = await SnapshotFiles.open(temporaryFolder(), { freeBytes: async () => 2 ** 40 });
  const metadata = create(SnapshotMetadataSchema, { index: 10n, term: 1n });
  const refusal = Object.assign(new Error("injected failure"), { code });
  const made = beforeFileOperations(
    () => files.create(metadata, MEMBERS, (sink) => sink(BODY)),
    (name) => (name === "write" ? Promise.reject(refusal) : undefined),
  );
  await expect(made).rejects.toMatchObject(reported === code ? { code } : { code: reported, cause: refusal });
});

test("a disk error fails a snapshot even if its writer does not await the sink", async () => {
  const unhandled: unknown[] = [];
  const note = (error: unknown): void => void unhandled.push(error);
  process.on("unhandledRejection", note);
  onTestFinished(() => void process.off("unhandledRejection", note));
  const files = await SnapshotFiles.open(temporaryFolder(), { freeBytes: async () => 2 ** 40 });
  const metadata = create(SnapshotMetadataSchema, { index: 10n, term: 1n });
  const made = beforeFileOperations(
    () =>
      files.create(metadata, MEMBERS, async (sink) => {
        for (let piece = 0; piece < 3; piece += 1) void sink(BODY);
        await quiet();
      }),
    (name) => (name === "write" ? Promise.reject(new Error("EIO: injected failure")) : undefined),
  );
  await expect(made).rejects.toThrow("EIO");
  expect(unhandled).toEqual([]);
});

test("short reads and writes do not corrupt a snapshot", async () => {
  const MAX_BYTES = 99;
  const handles = await fileHandles();
  const { read, write } = handles;
  onTestFinished(() => void Object.assign(handles, { read, write }));
  const partly = (real: object) =>
    new Proxy(real, {
      apply(target, self, [buffer, offset, length, position]) {
        return Reflect.apply(Object(target), self, [buffer, offset, Math.min(length, MAX_BYTES), position]);
      },
    });
  Object.assign(handles, { read: partly(read), write: partly(write) });

  const metadata = create(SnapshotMetadataSchema, { index: 10n, term: 1n });
  const sender = await SnapshotFiles.open(temporaryFolder());
  const snapshot = await sender.create(metadata, MEMBERS, (sink) => sink(BODY));
  const descriptor = fromBinary(SnapshotDescriptorSchema, snapshot.data);
  const dir = temporaryFolder();
  const before = await (await SnapshotFiles.open(dir)).receive(descriptor);
  await before.write(0, BODY.subarray(0, PIECE_BYTES));
  await before.suspend();
  // A new instance has to read back the partial file.
  const files = await SnapshotFiles.open(dir);
  const receiver = await files.receive(descriptor);
  expect(receiver.receivedBytes).toBe(PIECE_BYTES);
  await sendRest(receiver);
  await receiver.finish();
  await files.install(snapshot);
  const again = await SnapshotFiles.open(dir);
  expect(again.latest()).toEqual(snapshot);
  const reader = await again.openRead(descriptor.snapshotId);
  expect(BODY.equals(await reader.read(0, BODY.length))).toBe(true);
  await reader.close();
});

test("a failed flush is an error for a new folder, but not for an existing one", async () => {
  const folder = join(temporaryFolder(), "a");
  const make = () =>
    beforeFileOperations(
      () => makeFolderDurable(folder),
      (name) => (name === "sync" ? Promise.reject(new Error("EIO")) : undefined),
    );
  await expect(make()).rejects.toThrow("EIO");
  await make();
});

test("a folder that cannot be created fails instead of looping forever", async () => {
  const dir = temporaryFolder();
  writeFileSync(join(dir, "file"), "");
  for (const folder of [join(dir, "file"), join(dir, "file", "a", "b"), "/proc/nowhere/a"])
    await expect(makeFolderDurable(folder), folder).rejects.toThrow();
});

async function requireWorks<T>(name: string, call: T | Promise<T>): Promise<T> {
  try {
    return await call;
  } catch (error) {
    throw new Error(`${name} failed although the fault was injected into an earlier step`, { cause: error });
  }
}

test.each(["suspended", "superseded"])(
  "a snapshot transfer resumes after a receiver fails at any step and is %s",
  async (end) => {
    const metadata = create(SnapshotMetadataSchema, { index: 10n, term: 1n });
    const sender = await SnapshotFiles.open(temporaryFolder());
    const snapshot = await sender.create(metadata, MEMBERS, (sink) => sink(BODY));
    const descriptor = fromBinary(SnapshotDescriptorSchema, snapshot.data);
    const failed = await failEachFileOperation(async (attempt, failing) => {
      const dir = temporaryFolder();
      const files = await SnapshotFiles.open(dir, { freeBytes: async () => 2 ** 40 });
      let first: SnapshotReceiver | undefined;
      const received = failing(async () => {
        first = await files.receive(descriptor);
        await sendRest(first);
        await first.finish();
      });
      const outcome = await received.catch((error: unknown) => error);
      const hasBody = existsSync(join(dir, `${descriptor.snapshotId}.body`));
      const isLost = String(outcome).includes("injected failure of sync") && !hasBody;
      if (end === "suspended") await requireWorks("suspend", first?.suspend());
      const next = await requireWorks("receive", files.receive(descriptor));
      // Data is resent only if its flush failed.
      expect(next.receivedBytes, `attempt ${attempt}`).toBe(isLost ? 0 : (first?.receivedBytes ?? 0));
      await sendRest(next);
      await next.finish();
      // A late call on the first receiver is harmless.
      await first?.suspend();
      await files.install(snapshot);
      expect(readdirSync(dir)).toEqual([`${descriptor.snapshotId}.snap`]);
      const reader = await files.openRead(descriptor.snapshotId);
      expect(BODY.equals(await reader.read(0, BODY.length))).toBe(true);
      await reader.close();
      expect(openIn(dir), `attempt ${attempt}`).toEqual([]);
    });
    expect(failed).toEqual(expect.arrayContaining(["open", "write", "sync", "rename"]));
  },
);

test("a failed snapshot installation succeeds after a restart without a new transfer", async () => {
  const metadata = create(SnapshotMetadataSchema, { index: 10n, term: 1n });
  const sender = await SnapshotFiles.open(temporaryFolder());
  const snapshot = await sender.create(metadata, MEMBERS, (sink) => sink(BODY));
  const descriptor = fromBinary(SnapshotDescriptorSchema, snapshot.data);
  const receive = async (files: SnapshotFiles, missing: number): Promise<void> => {
    const receiver = await files.receive(descriptor);
    expect(receiver.receivedBytes).toBe(BODY.length - missing);
    await sendRest(receiver);
    await receiver.finish();
  };
  const failed = await failEachFileOperation(async (attempt, failing) => {
    const dir = temporaryFolder();
    const before = await SnapshotFiles.open(dir, { freeBytes: async () => 2 ** 40 });
    await receive(before, BODY.length);
    await failing(() => before.install(snapshot)).catch(() => {});
    expect(openIn(dir), `attempt ${attempt}`).toEqual([]);
    const files = await SnapshotFiles.open(dir, { freeBytes: async () => 2 ** 40 });
    await receive(files, 0);
    await files.install(snapshot);
    expect(files.latest()).toEqual(snapshot);
    expect(readdirSync(dir)).toEqual([`${descriptor.snapshotId}.snap`]);
    const reader = await files.openRead(descriptor.snapshotId);
    expect(BODY.equals(await reader.read(0, BODY.length))).toBe(true);
    await reader.close();
  });
  expect(failed).toEqual(expect.arrayContaining(["open", "write", "sync", "rename"]));
});
