// Copies a file while batches are written to it at chosen moments. Uses real LMDB files, without a writer.

import { join } from "node:path";
import { expect, onTestFinished, vi } from "vitest";
import type { Entry } from "../../../../../src/gen/eraftpb_pb.js";
import { FileCompaction } from "../../../../../src/raft/storage/log/compaction/file-compaction.js";
import type { RewrittenLog } from "../../../../../src/raft/storage/log/compaction/log-rewrite.js";
import { LogEnvironment } from "../../../../../src/raft/storage/log/environment.js";
import type { LogExtent } from "../../../../../src/raft/storage/log/records/record-values.js";
import { SharedLog } from "../../../../../src/raft/storage/log/shared-log.js";
import { places } from "../../../../support/entries.js";
import { gate } from "../../../../support/gate.js";
import { temporaryFolder } from "../../../../support/temporary-folder.js";
import { testUnlessWindows as test } from "../../../../support/windows-rules.js";
import { changeOf, entriesOf, numbered } from "../../support.js";

/** Creates a rewrite of a file with `last` entries in group 0 and `otherLast` entries in group 7. */
async function rewriteOf(last: number, otherLast = 0) {
  const dir = temporaryFolder();
  const shared = new SharedLog();
  const environment = LogEnvironment.open(join(dir, "raft.mdb"), shared);
  const extentTo = (index: number): LogExtent => ({ boundary: { index: 0n, term: 0n }, last: BigInt(index) });
  let extent = extentTo(last);
  await environment.write([
    changeOf({ entries: entriesOf(1, last, 1) }),
    changeOf({ groupId: 7n, entries: entriesOf(1, otherLast, 1), extent: extentTo(otherLast) }),
  ]);
  let rewritten: RewrittenLog | undefined;
  let batch = Promise.resolve();
  const waiting = vi.fn();
  const onSpaceCheck = vi.fn<() => unknown>();
  const rewrite = new FileCompaction({
    environment: () => environment,
    freeBytes: async () => {
      await onSpaceCheck();
      return 2 ** 40;
    },
    isShort: () => false,
    thresholdBytes: 0,
    logger: undefined,
    fail: () => {},
    extent: () => extent,
    shared,
    exclusively: (run) => batch.then(waiting).then(run),
    replace: (log) => {
      rewritten = log;
    },
  });
  onTestFinished(() => (rewritten?.environment ?? environment).close());

  /** Writes the entries in a batch, after another group's change. The batch reaches the disk once `held` resolves. */
  const write = (entries: readonly Entry[], held?: Promise<void>): Promise<void> => {
    const changes = [changeOf({ groupId: 8n }), changeOf({ entries })];
    rewrite.batchBegins(changes);
    batch = Promise.resolve(held).then(async () => {
      await environment.write(changes);
      extent = extentTo(Number(entries.at(-1)?.index));
      rewrite.batchEnded();
    });
    return batch;
  };
  const run = async () => {
    if (!(await rewrite.run()) || rewritten === undefined) return "aborted";
    const entries = places(rewritten.environment.readEntries(0n, 1n, extent.last + 1n, Infinity));
    return { entries, garbage: rewritten.garbage.filter(({ from, to }) => from <= to) };
  };
  return { environment, rewrite, write, run, waiting, onSpaceCheck };
}

/** Records the number of group 0's entries in each write to the copy, and calls `after` after each. */
function watchSlices(after: (nth: number) => Promise<void> | undefined): readonly number[] {
  const slices: number[] = [];
  const { writeRecords } = LogEnvironment.prototype;
  const watched = vi.spyOn(LogEnvironment.prototype, "writeRecords");
  watched.mockImplementation(async function (this: LogEnvironment, entries, records) {
    await writeRecords.call(this, entries, records);
    if (entries.records.length > 0) await after(slices.push(entries.records.length));
  });
  onTestFinished(() => watched.mockRestore());
  return slices;
}

test("recopies replaced entries and marks the stale suffix for deletion", async () => {
  const { write, run } = await rewriteOf(300);
  watchSlices((nth) => (nth === 2 ? write(entriesOf(100, 110, 2)) : undefined));
  expect(await run()).toEqual({
    entries: [...numbered(1, 99, 1), ...numbered(100, 110, 2)],
    garbage: [{ from: 111n, to: 256n }],
  });
});

test("does not wait for a batch that ends during the free-space check", async () => {
  const { write, run, onSpaceCheck } = await rewriteOf(300);
  onSpaceCheck.mockReturnValue(write(entriesOf(100, 300, 2)));
  expect(await run()).toEqual({ entries: [...numbered(1, 99, 1), ...numbered(100, 300, 2)], garbage: [] });
});

test("waits for a batch that began during the free-space check before copying what it replaces", async () => {
  const { write, run, onSpaceCheck } = await rewriteOf(300);
  const { open: release, opened: held } = gate();
  onSpaceCheck.mockImplementation(() => void write(entriesOf(100, 300, 2), held));
  const slices = watchSlices(async () => release());
  expect(await run()).toEqual({ entries: [...numbered(1, 99, 1), ...numbered(100, 300, 2)], garbage: [] });
  expect(slices[0]).toBe(99);
});

test("the copy speeds up while appends outpace it", async () => {
  const { write, run } = await rewriteOf(700);
  const slices = watchSlices((nth) =>
    nth <= 2 ? write(entriesOf(401 + nth * 300, 700 + nth * 300, 1)) : undefined,
  );
  expect(await run()).toEqual({ entries: numbered(1, 1_300, 1), garbage: [] });
  expect(Math.max(...slices)).toBeGreaterThan(300);
});

test("pauses writes to finish when small appends keep pace with the copy", async () => {
  const { write, run, waiting } = await rewriteOf(5);
  const slices = watchSlices((nth) =>
    waiting.mock.calls.length > 0 ? undefined : write(entriesOf(5 * nth + 1, 5 * nth + 5, 1)),
  );
  expect(await run()).toMatchObject({ garbage: [] });
  expect(slices.length).toBeLessThan(5);
});

test("a missing entry fails the copy even after an earlier batch", async () => {
  const { environment, write, run } = await rewriteOf(300);
  await environment.write([changeOf({ removals: [15n] })]);
  await write(entriesOf(301, 301, 1));
  await expect(run()).rejects.toMatchObject({ code: "gap", key: "/raft/entry/15" });
});

test("a cancelled copy stops copying other groups' entries", async () => {
  const { rewrite, run } = await rewriteOf(1, 600);
  const writeItems = vi
    .spyOn(LogEnvironment.prototype, "writeItems")
    .mockImplementation(async () => void rewrite.stop());
  onTestFinished(() => writeItems.mockRestore());
  expect(await run()).toBe("aborted");
  expect(writeItems).toHaveBeenCalledOnce();
});
