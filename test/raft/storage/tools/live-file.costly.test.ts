// Tests tools beside a node that writes: what they read with and without a pin, and what a pin may cost the node.

import { readFileSync } from "node:fs";
import { open } from "node:fs/promises";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { checkFolder } from "../../../../src/cli/doctor/check-folder.js";
import { FolderLock } from "../../../../src/raft/storage/folder-lock.js";
import type { LmdbStorage, LmdbStorageOptions } from "../../../../src/raft/storage/lmdb-storage.js";
import { inspectLog, LogInspector } from "../../../../src/raft/storage/tools/inspect-log.js";
import { LogChanged } from "../../../../src/raft/storage/tools/live-file.js";
import { verifyLog } from "../../../../src/raft/storage/tools/verify-log.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { entriesOf, MEMBERS, openLog, writeOf } from "../support.js";

const MIB = 1024 ** 2;

async function runningLog(dir: string, options: Partial<LmdbStorageOptions> = {}): Promise<LmdbStorage> {
  const log = await openLog(dir, { bootstrap: MEMBERS, compactFileBytes: Infinity, ...options });
  for (let round = 0; round < 5; round += 1) await append(log);
  return log;
}

/** A node of 0.15.0 closes every connection to its lock. */
async function logWithoutPins(dir: string): Promise<LmdbStorage> {
  const serve = vi.spyOn(FolderLock.prototype, "serve").mockImplementation(() => {});
  return runningLog(dir).finally(() => serve.mockRestore());
}

async function append(log: LmdbStorage, count = 100): Promise<void> {
  const first = Number(log.storage.lastIndex()) + 1;
  await log.append(writeOf(entriesOf(first, first + count - 1, 1, 300), first + count - 1));
}

/** Replaces all entries several times, so that every page without a pin is reused. */
async function churn(log: LmdbStorage, rounds = 12): Promise<void> {
  for (let round = 0; round < rounds; round += 1) {
    await append(log, 500);
    await log.compact(log.storage.lastIndex());
  }
}

async function inspect(dir: string): Promise<LogInspector> {
  const inspector = await LogInspector.open(dir);
  onTestFinished(() => inspector.close());
  return inspector;
}

async function damageEntry(dir: string): Promise<void> {
  const file = join(dir, "raft.mdb");
  await using handle = await open(file, "r+");
  await handle.write("bad", readFileSync(file).indexOf("250/1 "));
}

describe("a node that pins its pages", () => {
  test.each(["log", "long-name-".repeat(15)])("lets a tool verify deleted entries, in %s", async (name) => {
    const dir = join(temporaryFolder(), name);
    const log = await runningLog(dir);
    const inspector = await inspect(dir);
    await churn(log);
    expect(await verifyLog(inspector)).toMatchObject({ problems: [], entries: 500 });
  });

  test("lets a tool report real damage while it writes", async () => {
    const dir = temporaryFolder();
    const log = await runningLog(dir);
    await damageEntry(dir);
    const inspector = await inspect(dir);
    await append(log);
    expect((await verifyLog(inspector)).problems).toMatchObject([{ place: "/raft/entry/202 to 301" }]);
  });

  test("limits its file's growth, however many tools hang one after another", async () => {
    const dir = temporaryFolder();
    const log = await runningLog(dir, { freeBytes: async () => 4 * MIB });
    for (let tool = 0; tool < 4; tool += 1) {
      const inspector = await inspect(dir);
      await churn(log, 20);
      await expect(inspector.file.requireStable()).rejects.toThrow(LogChanged);
    }
    expect(log.stats().fileBytes).toBeLessThan(3 * MIB);
  });

  test("ends the oldest pin when too many tools are connected", async () => {
    const dir = temporaryFolder();
    const log = await runningLog(dir);
    const tools: LogInspector[] = [];
    for (let tool = 0; tool < 17; tool += 1) tools.push(await inspect(dir));
    await append(log);
    await expect(tools[0]?.file.requireStable()).rejects.toThrow(LogChanged);
    await expect(tools[16]?.file.requireStable()).resolves.toBeUndefined();
  });

  test("stops and starts again while a tool hangs", async () => {
    const dir = temporaryFolder();
    const log = await runningLog(dir);
    const inspector = await inspect(dir);
    await log.close();
    await churn(await openLog(dir));
    await expect(inspector.file.read(() => verifyLog(inspector))).rejects.toThrow(LogChanged);
  });
});

describe("beside a node that does not pin its pages, a tool", () => {
  test("verifies a log that only grows", async () => {
    const dir = temporaryFolder();
    const log = await logWithoutPins(dir);
    const inspector = await inspect(dir);
    for (let round = 0; round < 20; round += 1) await append(log, 1);
    expect(await verifyLog(inspector)).toMatchObject({ problems: [], entries: 500 });
  });

  test("starts over if its pages were reused", async () => {
    const dir = temporaryFolder();
    const log = await logWithoutPins(dir);
    let attempts = 0;
    const report = await inspectLog(dir, {}, async (inspector) => {
      attempts += 1;
      if (attempts === 1) await churn(log);
      return verifyLog(inspector);
    });
    expect({ attempts, problems: report.problems }).toEqual({ attempts: 2, problems: [] });
  });

  test("reports real damage while the node is idle", async () => {
    const dir = temporaryFolder();
    await logWithoutPins(dir);
    await damageEntry(dir);
    expect((await inspectLog(dir, {}, verifyLog)).problemCount).toBe(1);
  });

  test("finds no problem with a log that keeps changing, and says that it was not checked", async () => {
    const folder = temporaryFolder();
    const log = await logWithoutPins(join(folder, "log"));
    const { open: openInspector } = LogInspector;
    const spy = vi.spyOn(LogInspector, "open").mockImplementation(async (path) => {
      for (let round = 0; round < 5; round += 1) await append(log);
      const inspector = await openInspector(path);
      await churn(log, 6);
      return inspector;
    });
    onTestFinished(() => spy.mockRestore());
    const findings = await checkFolder(folder, () => {});
    expect(findings.filter(({ check }) => check === "log" || check === "checksums")).toMatchObject([
      { severity: "ok", says: expect.stringContaining("not checked") },
    ]);
  });
});
