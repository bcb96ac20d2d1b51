// Tests the disk space that all groups' snapshots share: reservations, and which files may be evicted.

import { existsSync, mkdirSync, readdirSync, statSync, utimesSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, test } from "vitest";
import { BYTES_BETWEEN_CHECKS } from "../../../../src/raft/storage/snapshots/snapshot-file.js";
import { SnapshotSpace } from "../../../../src/raft/storage/snapshots/snapshot-space.js";
import { beforeFileOperations } from "../../../support/failing-files.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";

const FILE_BYTES = 100;
const NO_SPACE = { code: "noSpace" };

/** Models a disk that is filled by these 100-byte files, oldest first, in the folders `a` and `b`. */
async function diskWith(...names: readonly string[]) {
  const dir = join(temporaryFolder(), "node.data");
  const at = (name: string) => join(dir, name);
  const add = (name: string, age = 0): void => {
    mkdirSync(dirname(at(name)), { recursive: true });
    writeFileSync(at(name), Buffer.alloc(FILE_BYTES));
    utimesSync(at(name), 1_000 + age, 1_000 + age);
  };
  names.forEach(add);
  const left = () =>
    readdirSync(dir, { recursive: true, encoding: "utf8" })
      .filter((name) => statSync(at(name)).isFile())
      .toSorted();
  const freeBytes = async () => (names.length - left().length) * FILE_BYTES;
  const space = new SnapshotSpace(dir, { keepFreeBytes: 0, freeBytes });
  for (const folder of ["a", "b", "not created yet"]) space.enter(at(folder));
  return { space, at, add, left };
}

test("evicts only as many unused bodies as needed, oldest first across groups", async () => {
  const { space, at, left } = await diskWith(
    "a/0.snap",
    "a/0.tmp",
    "b/1.body",
    "a/2.part",
    "b/3.part",
    "a/4.body",
  );
  await space.check(at("new"), FILE_BYTES + 1);
  expect(left()).toEqual(["a/0.snap", "a/0.tmp", "a/4.body", "b/3.part"]);
  await expect(space.check(at("new"), 4 * FILE_BYTES + 1)).rejects.toMatchObject({
    ...NO_SPACE,
    file: at("new"),
  });
  await space.check(at("new"), 4 * FILE_BYTES);
  expect(left()).toEqual(["a/0.snap", "a/0.tmp"]);
});

test("a body cannot be evicted until all its holders release it", async () => {
  const { space, at, left } = await diskWith("a/1.part", "b/1.part");
  const holders = [space.hold(at("a/1")), space.hold(at("a/1"))];
  for (const held of holders) {
    await expect(space.check(at("new"), 2 * FILE_BYTES)).rejects.toMatchObject(NO_SPACE);
    expect(left()).toHaveLength(2);
    space.release(held);
  }
  await space.check(at("new"), 2 * FILE_BYTES);
});

test("evicts a body that was started after its folder was found empty", async () => {
  const { space, at, add, left } = await diskWith("a/0.snap");
  await expect(space.check(at("new"), 1)).rejects.toMatchObject(NO_SPACE);
  const held = space.hold(at("a/1"));
  add("a/1.part");
  space.release(held);
  await space.check(at("new"));
  expect(left()).toEqual(["a/0.snap"]);
});

test("keeps a body that is resumed during an eviction", async () => {
  const { space, at, left } = await diskWith("a/1.part", "a/2.part", "a/3.part");
  await beforeFileOperations(
    () => space.check(at("new"), 2 * FILE_BYTES),
    (name) => void (name === "rm" && space.hold(at("a/2"))),
  );
  expect(left()).toEqual(["a/2.part"]);
});

test("a body that is being removed cannot be resumed", async () => {
  const { space, at } = await diskWith("a/1.part");
  const isThere: boolean[] = [];
  await beforeFileOperations(
    () => space.trim(at("a"), 0),
    (name) => void (name === "rm" && isThere.push(existsSync(at("a/1.part")))),
  );
  expect(isThere).toEqual([false]);
});

test("does not rescan a folder without unused bodies", async () => {
  const { space, at } = await diskWith("a/1.part", "b/1.snap");
  const steps: string[][] = [[], []];
  for (const seen of steps) {
    const checked = beforeFileOperations(
      () => space.check(at("new"), 1_000),
      (name) => void seen.push(name),
    );
    await expect(checked).rejects.toMatchObject(NO_SPACE);
  }
  expect(steps).toEqual([["readdir", "readdir"], ["readdir"]]);
});

test("only current, granted reservations count, and a new store clears only its own", async () => {
  const space = new SnapshotSpace("/data", { keepFreeBytes: 10, freeBytes: async () => 100 });
  const missing = { a: 50, b: 30, c: 11 };
  const promise = (folder: keyof typeof missing) =>
    space.promise(space.hold(join("/data", folder, "1")), folder, () => missing[folder]);
  const needs = (bytes: number) => ({ problem: `the disk has 100 bytes left, and ${bytes} are needed` });
  await Promise.all([promise("a"), promise("b"), expect(promise("c")).rejects.toMatchObject(needs(101))]);
  missing.a = 20;
  await expect(space.check("new", 100)).rejects.toMatchObject(needs(160));
  space.enter(join("/data", "b"));
  await expect(space.check("new", 100)).rejects.toMatchObject(needs(130));
});

test("bytes that arrive during a free-space check are not counted twice", async () => {
  const disk = { free: 100, missing: 100, arriving: 0 };
  const freeBytes = async () => {
    await Promise.resolve();
    disk.missing -= disk.arriving;
    disk.free -= disk.arriving;
    return disk.free;
  };
  const space = new SnapshotSpace("/data", { keepFreeBytes: 0, freeBytes });
  await space.promise(space.hold("/data/1"), "1.part", () => disk.missing);
  disk.arriving = 30;
  await expect(space.check("1.part")).resolves.toBeUndefined();
});

test("assumes enough space if the free-space query fails", async () => {
  const space = new SnapshotSpace("/data", {
    freeBytes: () => Promise.reject(new Error("statfs is not supported")),
  });
  await expect(space.check("new", 2 ** 60)).resolves.toBeUndefined();
});

test.each([
  { minFreeBytes: 40, free: 40, bytes: 30 + BYTES_BETWEEN_CHECKS },
  { minFreeBytes: 40, free: 39, bytes: 0 },
  { minFreeBytes: 5, free: 100, bytes: 0 },
  { minFreeBytes: undefined, free: 2 ** 40, bytes: 0 },
])(
  "keeps space for commands beyond a reserve of 10 while it is available: %j",
  async ({ minFreeBytes, free, bytes }) => {
    const space = new SnapshotSpace("/data", {
      keepFreeBytes: 10,
      minFreeBytes,
      freeBytes: async () => free,
    });
    expect(await space.bytesForCommands()).toBe(bytes);
  },
);
