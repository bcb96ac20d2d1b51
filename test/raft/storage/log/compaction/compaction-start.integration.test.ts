// Tests only the decision to start a file compaction, with fake sizes.

import { join } from "node:path";
import { expect, onTestFinished, vi } from "vitest";
import { NO_LOG } from "../../../../../src/raft/storage/log/batch-plan.js";
import {
  FileCompaction,
  type FileCompactionOptions,
} from "../../../../../src/raft/storage/log/compaction/file-compaction.js";
import { LogRewrite } from "../../../../../src/raft/storage/log/compaction/log-rewrite.js";
import { LogEnvironment } from "../../../../../src/raft/storage/log/environment.js";
import { SharedLog } from "../../../../../src/raft/storage/log/shared-log.js";
import { temporaryFolder } from "../../../../support/temporary-folder.js";
import { testUnlessWindows as test } from "../../../../support/windows-rules.js";
import { onPlatform, quiet, watchedLogger } from "../../support.js";

const MIB = 1024 ** 2;

/** The rewrite succeeds immediately unless `rewrite` is mocked otherwise. */
async function decider(
  { usedBytes = 0, freeBytes = 1_000 } = {},
  options: Partial<FileCompactionOptions> = {},
) {
  const dir = temporaryFolder();
  const environment = await LogEnvironment.create(join(dir, "raft.mdb"));
  vi.spyOn(environment, "stats").mockReturnValue({ fileBytes: usedBytes + freeBytes, usedBytes, freeBytes });
  const rewrite = vi.spyOn(LogRewrite.prototype, "run").mockResolvedValue(true);
  onTestFinished(() => {
    rewrite.mockRestore();
    return environment.close();
  });
  const logger = watchedLogger();
  const compaction = new FileCompaction({
    environment: () => environment,
    extent: () => NO_LOG.extent,
    shared: new SharedLog(),
    exclusively: (run) => run(),
    replace: () => {},
    freeBytes: async () => 2 ** 40,
    isShort: () => false,
    thresholdBytes: 400,
    logger,
    fail: () => {},
    ...options,
  });
  return { compaction, rewrite, logger };
}

test.each([
  { isShort: false, freeBytes: 399, usedBytes: 0, count: 0 },
  { isShort: false, freeBytes: 600, usedBytes: 200, count: 1 },
  { isShort: false, freeBytes: 599, usedBytes: 200, count: 0 },
  { isShort: true, freeBytes: 100, usedBytes: 200, count: 1 },
  { isShort: true, freeBytes: 99, usedBytes: 0, count: 0 },
  { isShort: true, freeBytes: 100, usedBytes: 201, count: 0 },
])("the threshold is lower when disk space is short: %j", async ({ isShort, count, ...usage }) => {
  const { compaction } = await decider(usage, { isShort: () => isShort });
  compaction.maybeRun();
  await quiet();
  expect(compaction.count).toBe(count);
});

test("is skipped with a warning when one byte of the required space is missing", async () => {
  const neededBytes = 5_000 + 16 * MIB;
  const { compaction, logger } = await decider(
    { usedBytes: 5_000 },
    { freeBytes: async () => neededBytes - 1 },
  );
  expect(await compaction.run()).toBe(false);
  expect(logger.warn.mock.calls).toEqual([
    [{ neededBytes, needsAction: true }, expect.stringContaining("not enough disk space")],
  ]);
});

test("a cancelled compaction is not counted, and a failed one is logged once", async () => {
  const { compaction, rewrite, logger } = await decider();
  const error = new Error("EIO");
  rewrite.mockResolvedValueOnce(false).mockRejectedValueOnce(error);
  expect(await compaction.run()).toBe(false);
  compaction.maybeRun();
  compaction.maybeRun();
  await quiet();
  expect([compaction.count, logger.info.mock.calls]).toEqual([0, []]);
  expect(logger.error.mock.calls).toEqual([[{ error }, expect.stringContaining("it is unchanged")]]);
});

test("no compaction starts after stop(), even one that was checking free space", async () => {
  const freeBytes = vi.fn(async () => 2 ** 40);
  const { compaction, rewrite } = await decider({}, { freeBytes });
  const [duringCheck] = await Promise.all([compaction.run(), compaction.stop()]);
  compaction.maybeRun();
  expect(duringCheck, "the result of a run that was checking free space").toBe(false);
  expect(await compaction.run(), "the result of a run after the stop").toBe(false);
  expect(freeBytes).toHaveBeenCalledOnce();
  expect(rewrite).not.toHaveBeenCalled();
});

test("stop() waits for the running compaction, even if it fails", async () => {
  const { compaction, rewrite } = await decider();
  let fail = (): void => {};
  rewrite.mockReturnValue(
    new Promise((_, reject) => {
      fail = () => reject(new Error("EIO"));
    }),
  );
  compaction.maybeRun();
  await quiet();
  const stopped = vi.fn();
  const stopping = compaction.stop().then(stopped);
  await quiet();
  expect(stopped).not.toHaveBeenCalled();
  fail();
  await stopping;
});

test("no compaction starts on Windows, where an open file cannot be replaced", async () => {
  const { compaction, rewrite } = await decider();
  expect(await onPlatform("win32", () => compaction.run())).toBe(false);
  expect(rewrite).not.toHaveBeenCalled();
});
