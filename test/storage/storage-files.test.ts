// Folders that are made and flushed: which of them, and what is said about it.

import { fstatSync, mkdirSync, statSync } from "node:fs";
import { type FileHandle, open } from "node:fs/promises";
import { join, relative } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { makeFolder, makeFolderDurable, syncFolder } from "../../src/storage/storage-files.js";
import { onPlatform, temporaryFolder } from "./support.js";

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
  const handle = await open(dir);
  await handle.close();
  const handles: FileHandle = Object.getPrototypeOf(handle);
  const inodes: number[] = [];
  const sync = vi.spyOn(handles, "sync").mockImplementation(async function (this: FileHandle) {
    inodes.push(fstatSync(this.fd).ino);
  });
  onTestFinished(() => sync.mockRestore());
  await makeFolderDurable(`${relative(".", dir)}/${folder}`);
  expect(inodes).toEqual(flushed.map((name) => statSync(join(dir, name)).ino));
});

test("on Windows, which cannot open folders, none is flushed", async () => {
  const missing = join(await temporaryFolder(), "missing");
  await expect(onPlatform("linux", () => syncFolder(missing))).rejects.toThrow("ENOENT");
  await expect(onPlatform("win32", () => syncFolder(missing))).resolves.toBeUndefined();
});
