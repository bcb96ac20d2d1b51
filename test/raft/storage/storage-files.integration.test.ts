// Tests which folders are created and flushed.

import fs, { fstatSync, mkdirSync, readdirSync, statSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { create } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { LmdbRecordStore } from "../../../src/database/state/lmdb-record-store.js";
import { SnapshotMetadataSchema } from "../../../src/gen/eraftpb_pb.js";
import { SnapshotFiles } from "../../../src/raft/storage/snapshots/snapshot-files.js";
import {
  makeFolder,
  makeFolderDurable,
  requireSpaceFor,
  syncFile,
  syncFolder,
} from "../../../src/raft/storage/storage-files.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { replace, systemError } from "../../cli/surroundings.js";
import { beforeFileOperations } from "../../support/failing-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { testUnlessWindows } from "../../support/windows-rules.js";
import { fileHandles, MEMBERS, onPlatform, openGroups, watchFlushes } from "./support.js";

/** Gives the files a snapshot, unless they have one. */
async function withSnapshot(files: SnapshotFiles): Promise<{ close(): Promise<void> }> {
  if (files.latest() === undefined)
    await files.create(create(SnapshotMetadataSchema), MEMBERS, async () => {});
  return { close: async () => {} };
}

test("makeFolder returns the first folder that it created", async () => {
  const dir = temporaryFolder();
  const made = ["a/b/c", "a/b/c", "a/b/d"].map((folder) => makeFolder(join(dir, folder)));
  expect(made).toEqual([join(dir, "a"), undefined, join(dir, "a/b/d")]);
});

testUnlessWindows.each([
  { folder: "a/b/c", flushed: ["a/b", "a"] },
  { folder: "a/b/", flushed: ["a"] },
  { folder: "a", flushed: ["."] },
])("making $folder durable flushes $flushed when a already exists", async ({ folder, flushed }) => {
  const dir = temporaryFolder();
  mkdirSync(join(dir, "a"));
  const flushes = await watchFlushes();
  await makeFolderDurable(`${relative(".", dir)}/${folder}`);
  expect(flushes.map(({ ino }) => ino)).toEqual(flushed.map((name) => statSync(join(dir, name)).ino));
});

testUnlessWindows.each<[string, (dir: string) => Promise<unknown>]>([
  ["a log", (dir) => openGroups(dir)],
  ["snapshots", (dir) => SnapshotFiles.open(dir)],
  [
    "the first snapshot",
    async (dir) => {
      const files = await SnapshotFiles.open(dir, { createFolderLater: true });
      await files.create(create(SnapshotMetadataSchema), MEMBERS, async () => {});
    },
  ],
])("the folder created for %s is durable", async (_, begin) => {
  const parent = temporaryFolder();
  const flushes = await watchFlushes();
  await begin(join(parent, "new"));
  expect(flushes.map(({ ino }) => ino)).toContain(statSync(parent).ino);
});

testUnlessWindows.each<[string, (dir: string) => Promise<{ close(): Promise<void> }>]>([
  ["a log", (dir) => openGroups(dir)],
  ["the state of a database", (dir) => LmdbRecordStore.open(dir)],
  ["the state of the store", (dir) => KvStateMachine.open({ dir })],
  ["snapshots", (dir) => SnapshotFiles.open(dir).then(withSnapshot)],
])("a start flushes the folder of %s, in which a killed process may have renamed a file", async (_, open) => {
  const dir = temporaryFolder();
  await (await open(dir)).close();
  const flushes = await watchFlushes();
  await (await open(dir)).close();
  expect(flushes.map(({ ino }) => ino)).toContain(statSync(dir).ino);
});

testUnlessWindows("a new log's file is flushed before its folder", async () => {
  const dir = temporaryFolder();
  const flushes = await watchFlushes();
  await openGroups(dir);
  // The size is compared too, because an earlier file may have had the same inode.
  const { ino, size } = statSync(join(dir, "raft.mdb"));
  expect(flushes.slice(-2)).toMatchObject([{ ino, size }, { ino: statSync(dir).ino }]);
});

test("the space probe fails if its file cannot be flushed", async () => {
  const dir = temporaryFolder();
  const tried = beforeFileOperations(
    () => requireSpaceFor(join(dir, "new")),
    (name) => (name === "sync" ? Promise.reject(new Error("ENOSPC")) : undefined),
  );
  await expect(tried).rejects.toThrow("ENOSPC");
  expect(readdirSync(dir)).toEqual([]);
});

test("folders are not flushed on Windows, which cannot open them", async () => {
  const missing = join(temporaryFolder(), "missing");
  await expect(onPlatform("linux", () => syncFolder(missing))).rejects.toThrow("ENOENT");
  await expect(onPlatform("win32", () => syncFolder(missing))).resolves.toBeUndefined();
});

test("under Yarn's Plug'n'Play, a file is flushed by its descriptor, and a failure is reported", async () => {
  const file = join(temporaryFolder(), "file");
  writeFileSync(file, "");
  const flushed: number[] = [];
  replace(process.versions, "pnp", "3");
  replace(await fileHandles(), "sync", () => Promise.reject(new Error("Method not implemented.")));
  replace(fs, "fsync", (descriptor: number, done: (error: Error) => void) => {
    flushed.push(fstatSync(descriptor).ino);
    done(systemError("EIO"));
  });
  await expect(syncFile(file)).rejects.toMatchObject({ code: "EIO" });
  expect(flushed).toEqual([statSync(file).ino]);
});
