// Folders that are made and flushed: which of them, and what is said about it.

import { fstatSync, mkdirSync, readdirSync, type Stats, statSync } from "node:fs";
import type { FileHandle } from "node:fs/promises";
import { join, relative } from "node:path";
import { create } from "@bufbuild/protobuf";
import { expect, onTestFinished, test, vi } from "vitest";
import { SnapshotMetadataSchema } from "../../src/gen/eraftpb_pb.js";
import { SnapshotFiles } from "../../src/storage/snapshots/snapshot-files.js";
import {
  makeFolder,
  makeFolderDurable,
  requireSpaceFor,
  syncFolder,
} from "../../src/storage/storage-files.js";
import { beforeFileOperations } from "../support/failing-files.js";
import { fileHandles, MEMBERS, onPlatform, openGroups, temporaryFolder } from "./support.js";

/** What is flushed from now on, in order, as it is then. */
async function watchFlushes(): Promise<readonly Stats[]> {
  const flushes: Stats[] = [];
  const sync = vi.spyOn(await fileHandles(), "sync").mockImplementation(async function (this: FileHandle) {
    flushes.push(fstatSync(this.fd));
  });
  onTestFinished(() => sync.mockRestore());
  return flushes;
}

test("whoever makes a folder learns of the first one that was missing", async () => {
  const dir = await temporaryFolder();
  const made = ["a/b/c", "a/b/c", "a/b/d"].map((folder) => makeFolder(join(dir, folder)));
  expect(made).toEqual([join(dir, "a"), undefined, join(dir, "a/b/d")]);
});

test.each([
  { folder: "a/b/c", flushed: ["a/b", "a"] },
  { folder: "a/b/", flushed: ["a"] },
  { folder: "a", flushed: ["."] },
])("where a is there already, $folder is durable once $flushed are flushed", async ({ folder, flushed }) => {
  const dir = await temporaryFolder();
  mkdirSync(join(dir, "a"));
  const flushes = await watchFlushes();
  await makeFolderDurable(`${relative(".", dir)}/${folder}`);
  expect(flushes.map(({ ino }) => ino)).toEqual(flushed.map((name) => statSync(join(dir, name)).ino));
});

test.each<[string, (dir: string) => Promise<unknown>]>([
  ["a log", (dir) => openGroups(dir)],
  ["snapshots", (dir) => SnapshotFiles.open(dir)],
  [
    "the first snapshot",
    async (dir) => {
      const files = await SnapshotFiles.open(dir, { createFolderLater: true });
      await files.create(create(SnapshotMetadataSchema), MEMBERS, async () => {});
    },
  ],
])("the folder that is made for %s is durable", async (_, begin) => {
  const parent = await temporaryFolder();
  const flushes = await watchFlushes();
  await begin(join(parent, "new"));
  expect(flushes.map(({ ino }) => ino)).toContain(statSync(parent).ino);
});

test("a new log is flushed itself, and then its name", async () => {
  const dir = await temporaryFolder();
  const flushes = await watchFlushes();
  await openGroups(dir);
  // With its size: a file that was there before may have had the same inode.
  const { ino, size } = statSync(join(dir, "raft.mdb"));
  expect(flushes.slice(-2)).toMatchObject([{ ino, size }, { ino: statSync(dir).ino }]);
});

test("room for a new file is only believed when what was written to try it is flushed", async () => {
  const dir = await temporaryFolder();
  const tried = beforeFileOperations(
    () => requireSpaceFor(join(dir, "new")),
    (name) => (name === "sync" ? Promise.reject(new Error("ENOSPC")) : undefined),
  );
  await expect(tried).rejects.toThrow("ENOSPC");
  expect(readdirSync(dir)).toEqual([]);
});

test("on Windows, which cannot open folders, none is flushed", async () => {
  const missing = join(await temporaryFolder(), "missing");
  await expect(onPlatform("linux", () => syncFolder(missing))).rejects.toThrow("ENOENT");
  await expect(onPlatform("win32", () => syncFolder(missing))).resolves.toBeUndefined();
});
