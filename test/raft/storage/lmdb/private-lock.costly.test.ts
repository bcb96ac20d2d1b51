// Pins that opening a file with lmdb can undo a commit of another process, and tests that it cannot undo one of a node.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import fs, {
  copyFileSync,
  existsSync,
  linkSync,
  readdirSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { join } from "node:path";
import { open, type RootDatabase } from "lmdb";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { LmdbRecordStore } from "../../../../src/database/state/lmdb-record-store.js";
import { openExclusively } from "../../../../src/raft/storage/lmdb/exclusive-open.js";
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

  test.each<[string, Partial<Record<"symlinkSync" | "linkSync", typeof linkSync>>]>([
    ["symbolic links", {}],
    ["only hard links", { symlinkSync: refuse }],
    ["hard links that have a cache of their own", { symlinkSync: refuse, linkSync: copyFileSync }],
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
    await root.close();
    expect([...openRoot(file).getKeys()]).toEqual(["a", "b", "c"]);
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

describe("on a full disk, the first start after an upgrade", () => {
  /** Lets the folder's lock files have only the one block that lmdb has written to `FILE-lock`. */
  function fillDisk(file: string): void {
    const write = fs.writeFileSync;
    vi.spyOn(fs, "writeFileSync").mockImplementation((path, data, options) => {
      const freeBytes = existsSync(`${file}-lock`) ? 0 : 4096;
      if (Buffer.byteLength(data) > freeBytes) throw Object.assign(new Error("full"), { code: "ENOSPC" });
      write(path, data, options);
    });
    syncBuiltinESMExports();
    onTestFinished(() => {
      vi.restoreAllMocks();
      syncBuiltinESMExports();
    });
  }

  test("takes the space of the former lock file", async () => {
    const file = join(temporaryFolder(), "own.mdb");
    const former = openRoot(file);
    await former.put("a", "");
    await former.close();
    fillDisk(file);
    expect([...withPrivateLock(file, openRoot).getKeys()]).toEqual(["a"]);
  });
});

describe("openExclusively", () => {
  const MODULE = new URL("../../../../dist/runtime.js", import.meta.url).href;
  const HOLDER = `const [{ openExclusively }, { open }] = await Promise.all([import("${MODULE}"), import("lmdb")]);
    const root = await openExclusively(process.argv[1], (path) => open({ path, noSubdir: true, overlappingSync: false }));
    await root.put("a", "");
    console.log("open");
    process.stdin.resume();`;

  test("refuses a file before lmdb sees it while another process has it open, and opens it once that is killed", async () => {
    const file = join(temporaryFolder(), "new", "own.mdb");
    const holder = spawn(process.execPath, ["--input-type=module", "-e", HOLDER, file]);
    onTestFinished(() => void holder.kill("SIGKILL"));
    await once(holder.stdout, "data");
    const opener = vi.fn(openRoot);
    await expect(openExclusively(file, opener)).rejects.toMatchObject({ code: "locked" });
    expect(opener).not.toHaveBeenCalled();

    holder.kill("SIGKILL");
    await once(holder, "exit");
    expect([...(await openExclusively(file, openRoot)).getKeys()]).toEqual(["a"]);
  });

  test("opens a file again after it was closed, or after opening it has failed", async () => {
    const file = join(temporaryFolder(), "own.mdb");
    await expect(openExclusively(file, refuse)).rejects.toThrow("EPERM");
    const withAsyncOpener = Reflect.apply(openExclusively, undefined, [file, async () => ({})]);
    await expect(withAsyncOpener).rejects.toThrow("synchronously");
    const first = await openExclusively(file, openRoot);
    await first.put("a", "");
    symlinkSync(file, `${file}.link`);
    for (const path of [file, `${file}.link`])
      await expect(openExclusively(path, openRoot)).rejects.toMatchObject({ code: "locked" });
    await first.close();
    expect([...(await openExclusively(file, openRoot)).getKeys()]).toEqual(["a"]);
  });

  test("shares no lock file with a node that has the file open as its own", async () => {
    const file = join(temporaryFolder(), "raft.mdb");
    const locks: string[] = [];
    const noteLock = (path: string): RootDatabase<string, string> => {
      locks.push(`${path}-lock`);
      return openRoot(path);
    };
    await withPrivateLock(file, noteLock).close();
    await openExclusively(file, noteLock);
    expect(new Set(locks.map((lock) => statSync(lock).ino)).size).toBe(2);
  });

  test("opens several files of one folder", async () => {
    const dir = temporaryFolder();
    const opened = ["a.mdb", "b.mdb"].map((name) => openExclusively(join(dir, name), openRoot));
    await expect(Promise.all(opened)).resolves.toHaveLength(2);
  });
});
