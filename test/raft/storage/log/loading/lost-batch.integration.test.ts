// A power cut may take the meta page of the last batch. A start restores that batch, and every tool sees it before. Uses real LMDB.

import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, vi } from "vitest";
import type { GroupLog } from "../../../../../src/raft/storage/group-log.js";
import { LogInspector } from "../../../../../src/raft/storage/tools/inspect-log.js";
import { MembershipRewrite } from "../../../../../src/raft/storage/tools/membership-rewrite.js";
import { verifyLog } from "../../../../../src/raft/storage/tools/verify-log.js";
import { ManualClock } from "../../../../../src/testing/manual-clock.js";
import { runInProcess } from "../../../../cli/recorded-output.js";
import { temporaryFolder } from "../../../../support/temporary-folder.js";
import { testUnlessWindows as test } from "../../../../support/windows-rules.js";
import {
  contents,
  entriesOf,
  fileHandles,
  MEMBERS,
  numbered,
  openGroup,
  openGroups,
  openLog,
  watchedLogger,
  writeOf,
} from "../../support.js";

const META_BYTES = 2 * 4096;
const GROUPS = [0n, 7n];
const RESTORED = "restored the last batch of the log, whose commit was interrupted";

/** Returns a data folder whose groups have entries 2 to 5, and a batch with entries 6 to 9 of term 2 that lacks its meta page. */
async function cutFolder(): Promise<string> {
  const dir = temporaryFolder();
  const logs = await openGroups(dir);
  const groups = await Promise.all(GROUPS.map((groupId) => openGroup(logs, groupId)));
  await Promise.all(groups.map((log) => log.append(writeOf(entriesOf(2, 5, 1), 3))));
  const before = readFileSync(join(dir, "raft.mdb"));
  await Promise.all(groups.map((log) => log.append(writeOf(entriesOf(6, 9, 2), 7, 2))));
  const image = readFileSync(join(dir, "raft.mdb"));
  before.copy(image, 0, 0, META_BYTES);
  const folder = temporaryFolder();
  mkdirSync(join(folder, "log"));
  writeFileSync(join(folder, "log", "raft.mdb"), image);
  return folder;
}

function expectBothBatches(log: GroupLog): void {
  expect(contents(log)).toEqual([...numbered(2, 5, 1), ...numbered(6, 9, 2)]);
}

describe("a batch without its meta page", () => {
  test("is restored by the first start, which says so", async () => {
    const dir = join(await cutFolder(), "log");
    for (const isFirst of [true, false]) {
      const logger = watchedLogger();
      const logs = await openGroups(dir, { logger });
      for (const groupId of GROUPS) {
        const log = await openGroup(logs, groupId);
        expectBothBatches(log);
        expect(log.storage.initialState().hardState).toMatchObject({ term: 2n, commit: 7n });
      }
      await logs.close();
      const reports = logger.info.mock.calls.filter(([, message]) => message === RESTORED);
      expect(reports.map(([fields]) => fields)).toMatchObject(isFirst ? [{ entries: 8, groups: 2 }] : []);
      expect(readdirSync(dir).filter((name) => name.includes("batch"))).toEqual([]);
    }
  });

  test.each(GROUPS)("is shown by the inspector of group %d, which changes nothing", async (group) => {
    const file = join(await cutFolder(), "log", "raft.mdb");
    const before = readFileSync(file);
    const inspector = await LogInspector.open(file, { group });
    onTestFinished(() => inspector.close());
    expect(inspector.records).toMatchObject({ lastIndex: 9n, hardState: { term: 2n, commit: 7n } });
    expect(await verifyLog(inspector)).toMatchObject({ problems: [], entries: 8, committed: 6 });
    expect(readFileSync(file).equals(before)).toBe(true);
  });

  test.each([
    ["log", "dump"],
    ["log", "verify"],
    ["doctor", "--"],
  ])("is named by %s %s", async (...command) => {
    const { lines } = await runInProcess(...command, await cutFolder());
    expect(lines.join("\n")).toContain("8 entries and 2 other records, whose commit was interrupted");
  });

  test("is kept by a recovery", async () => {
    const folder = await cutFolder();
    const rewrite = await MembershipRewrite.open(folder);
    const memberships = new Map(GROUPS.map((groupId) => [groupId, MEMBERS]));
    await rewrite
      .apply({ clusterId: "test-cluster", memberships, tombstones: [] })
      .finally(() => rewrite.close());
    const logs = await openGroups(join(folder, "log"));
    for (const groupId of GROUPS) {
      const log = await openGroup(logs, groupId);
      expectBothBatches(log);
      expect(log.storage.initialState().hardState.term).toBe(3n);
    }
  });
});

describe("the meta page of the last batch", () => {
  /** Returns a log whose next batch flushes once, and a spy on the flushes that follow. */
  async function busyLog() {
    const clock = new ManualClock();
    const onFatal = vi.fn();
    const log = await openLog(temporaryFolder(), {
      bootstrap: MEMBERS,
      clock: {
        nowMs: () => clock.nowMs(),
        after: (delayMs, run) => clock.after(delayMs, run),
        soon: setImmediate,
      },
      onFatal,
    });
    const flush = vi.spyOn(await fileHandles(), "datasync");
    onTestFinished(() => flush.mockRestore());
    const append = (): Promise<void> => {
      const index = Number(log.storage.lastIndex()) + 1;
      return log.append(writeOf(entriesOf(index, index, 1)));
    };
    return { clock, flush, append, onFatal };
  }

  test("is flushed once, after a second without writes", async () => {
    const { clock, flush, append } = await busyLog();
    for (let write = 0; write < 3; write += 1) {
      await append();
      await clock.advance(999);
    }
    expect(flush).not.toHaveBeenCalled();
    await clock.advance(1);
    expect(flush).toHaveBeenCalledOnce();
    await clock.advance(10_000);
    expect(flush).toHaveBeenCalledOnce();
  });

  test("is not waited for by the next write", async () => {
    const { clock, flush, append } = await busyLog();
    const held = Promise.withResolvers<void>();
    flush.mockReturnValueOnce(held.promise);
    await append();
    await clock.advance(1_000);
    expect(flush).toHaveBeenCalledOnce();
    await expect(append().finally(held.resolve)).resolves.toBeUndefined();
  });

  test("stops the log if its flush fails", async () => {
    const { clock, flush, append, onFatal } = await busyLog();
    flush.mockRejectedValueOnce(new Error("EIO"));
    await append();
    await clock.advance(1_000);
    expect(onFatal).toHaveBeenCalledWith(expect.objectContaining({ code: "writeFailed" }));
    await expect(append()).rejects.toMatchObject({ code: "writeFailed" });
  });
});
