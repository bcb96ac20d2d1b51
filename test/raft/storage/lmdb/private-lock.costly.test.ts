// Pins that opening a file with lmdb can undo a commit of another process, and tests that it cannot undo one of a node.

import { execFileSync } from "node:child_process";
import fs, { copyFileSync, existsSync, linkSync, readdirSync, symlinkSync, writeFileSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { join } from "node:path";
import { open, type RootDatabase } from "lmdb";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { LmdbRecordStore } from "../../../../src/database/state/lmdb-record-store.js";
import { withPrivateLock } from "../../../../src/raft/storage/lmdb/private-lock.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { contents, entriesOf, MEMBERS, numbered, openLog, writeOf } from "../support.js";

const READER = `await (await import("lmdb")).open({ path: process.argv[1], readOnly: true }).close();`;

/**
 * Acts as a reader that has read the meta pages of `file` now, and goes on only when the result is called. For that, it opens a
 * copy of the file together with the original's lock file.
 */
function delayedReader(file: string): () => void {
  const copy = join(temporaryFolder(), "copy.mdb");
  copyFileSync(file, copy);
  symlinkSync(`${file}-lock`, `${copy}-lock`);
  return () => void execFileSync(process.execPath, ["--input-type=module", "-e", READER, copy]);
}

function openRoot(path: string): RootDatabase<string, string> {
  const root = open<string, string>({ path, noSubdir: true, overlappingSync: false });
  onTestFinished(() => root.close());
  return root;
}

async function keysAfterReader(file: string, root: RootDatabase<string, string>): Promise<string[]> {
  await root.put("a", "");
  const finishOpening = delayedReader(file);
  await root.put("b", "");
  finishOpening();
  await root.put("c", "");
  return [...root.getKeys()];
}

function refuse(): never {
  throw new Error("EPERM");
}

describe.skipIf(process.platform === "win32")("another process that opens a file to read it", () => {
  test("undoes a commit of a writer that shares lmdb's lock file", async () => {
    const file = join(temporaryFolder(), "plain.mdb");
    expect(await keysAfterReader(file, openRoot(file))).toEqual(["a", "c"]);
  });

  test.each<[string, Partial<Record<"symlinkSync" | "linkSync", () => void>>]>([
    ["symbolic links", {}],
    ["only hard links", { symlinkSync: refuse }],
    ["symbolic links that succeed without effect", { symlinkSync: () => {} }],
    ["no links", { symlinkSync: refuse, linkSync: refuse }],
  ])("cannot undo a commit behind a private lock, on a system with %s", async (_system, replaced) => {
    const dir = join(temporaryFolder(), "new");
    const file = join(dir, "own.mdb");
    for (const name of ["symlinkSync", "linkSync"] as const) {
      if (replaced[name] !== undefined) vi.spyOn(fs, name).mockImplementation(replaced[name]);
    }
    syncBuiltinESMExports();
    let root: RootDatabase<string, string>;
    try {
      root = withPrivateLock(file, openRoot);
    } finally {
      vi.restoreAllMocks();
      syncBuiltinESMExports();
    }
    expect(readdirSync(dir).toSorted()).toEqual(["own.mdb", "own.mdb-writer-lock"]);
    expect(await keysAfterReader(file, root)).toEqual(["a", "b", "c"]);
  });

  test.each(["original", "compacted"])("cannot undo a batch in the log's %s file", async (kind) => {
    const dir = temporaryFolder();
    const log = await openLog(dir, { bootstrap: MEMBERS });
    if (kind === "compacted") expect(await log.compactFile()).toBe(true);
    const finishOpening = delayedReader(join(dir, "raft.mdb"));
    await log.append(writeOf(entriesOf(2, 2, 1)));
    finishOpening();
    await log.append(writeOf(entriesOf(3, 3, 1)));
    await log.close();
    expect(contents(await openLog(dir))).toEqual(numbered(2, 3, 1));
  });

  test.each(["new", "reopened"])("cannot undo a write to a %s state", async (kind) => {
    const dir = temporaryFolder();
    if (kind === "reopened") await (await LmdbRecordStore.open(dir)).close();
    const store = await LmdbRecordStore.open(dir);
    onTestFinished(() => store.close());
    const finishOpening = delayedReader(join(dir, "machine.mdb"));
    await store.write([["a", "1"]], 1n);
    finishOpening();
    await store.write([["b", "2"]], 2n);
    expect([store.get("a"), store.get("b")]).toEqual(["1", "2"]);
  });
});

test("a link that a crash has left is not followed to a former file", async () => {
  const dir = temporaryFolder();
  const [file, former] = [join(dir, "own.mdb"), join(dir, "former.mdb")];
  await openRoot(former).put("former", "");
  linkSync(former, `${file}-writer`);
  writeFileSync(`${file}-writer-lock`, Buffer.alloc(9_000, 0xff));
  expect([...withPrivateLock(file, openRoot).getKeys()]).toEqual([]);
  expect(existsSync(`${file}-writer`)).toBe(process.platform === "win32");
});
