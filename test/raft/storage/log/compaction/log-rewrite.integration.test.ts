// Copies a file while batches are written to it at chosen moments. Uses real LMDB files, without a writer.

import { expect, onTestFinished, vi } from "vitest";
import type { Entry } from "../../../../../src/gen/eraftpb_pb.js";
import { FileCompaction } from "../../../../../src/raft/storage/log/compaction/file-compaction.js";
import type { RewrittenLog } from "../../../../../src/raft/storage/log/compaction/log-rewrite.js";
import { LogEnvironment } from "../../../../../src/raft/storage/log/environment.js";
import type { LogExtent } from "../../../../../src/raft/storage/log/records/record-values.js";
import { SharedLog } from "../../../../../src/raft/storage/log/shared-log.js";
import { places } from "../../../../support/entries.js";
import { gate } from "../../../../support/gate.js";
import { testUnlessWindows as test } from "../../../../support/windows-rules.js";
import { changeOf, createEnvironment, entriesOf, numbered, singly } from "../../support.js";

/** Creates a rewrite of a file with `last` entries in group 0 and `otherLast` entries in group 7. */
async function rewriteOf(last: number, otherLast = 0, shape = (entries: Entry[]) => entries) {
  const shared = new SharedLog();
  const environment = await createEnvironment(shared);
  const extentTo = (index: number): LogExtent => ({ boundary: { index: 0n, term: 0n }, last: BigInt(index) });
  let extent = extentTo(last);
  await environment.write([
    changeOf({ entries: shape(entriesOf(1, last, 1)) }),
    changeOf({ groupId: 7n, entries: shape(entriesOf(1, otherLast, 1)), extent: extentTo(otherLast) }),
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
    const copy = rewritten.environment;
    expect(() => copy.readEntries(0n, extent.last + 1n, extent.last + 2n, Infinity)).toThrow("is missing");
    return places(copy.readEntries(0n, 1n, extent.last + 1n, Infinity));
  };
  return { environment, rewrite, write, run, waiting, onSpaceCheck };
}

/** Records the number of group 0's entries in each write to the copy, and calls `after` after each. */
function watchSlices(after: (nth: number) => Promise<void> | undefined): readonly number[] {
  const slices: number[] = [];
  const { fill } = LogEnvironment.prototype;
  const watched = vi.spyOn(LogEnvironment.prototype, "fill");
  watched.mockImplementation(async function (this: LogEnvironment, change) {
    await fill.call(this, change);
    if (change.entries.length > 0) await after(slices.push(change.entries.length));
  });
  onTestFinished(() => watched.mockRestore());
  return slices;
}

test("recopies replaced entries and deletes the stale suffix", async () => {
  const { write, run } = await rewriteOf(300);
  watchSlices((nth) => (nth === 2 ? write(entriesOf(100, 110, 2)) : undefined));
  expect(await run()).toEqual([...numbered(1, 99, 1), ...numbered(100, 110, 2)]);
});

test("does not wait for a batch that ends during the free-space check", async () => {
  const { write, run, onSpaceCheck } = await rewriteOf(300);
  onSpaceCheck.mockReturnValue(write(entriesOf(100, 300, 2)));
  expect(await run()).toEqual([...numbered(1, 99, 1), ...numbered(100, 300, 2)]);
});

test("waits for a batch that began during the free-space check before copying what it replaces", async () => {
  const { write, run, onSpaceCheck } = await rewriteOf(300);
  const { open: release, opened: held } = gate();
  onSpaceCheck.mockImplementation(() => void write(entriesOf(100, 300, 2), held));
  const slices = watchSlices(async () => release());
  expect(await run()).toEqual([...numbered(1, 99, 1), ...numbered(100, 300, 2)]);
  expect(slices[0]).toBe(99);
});

test("the copy speeds up while appends outpace it", async () => {
  const { write, run } = await rewriteOf(700);
  const slices = watchSlices((nth) =>
    nth <= 2 ? write(entriesOf(401 + nth * 300, 700 + nth * 300, 1)) : undefined,
  );
  expect(await run()).toEqual(numbered(1, 1_300, 1));
  expect(Math.max(...slices)).toBeGreaterThan(300);
});

test("pauses writes to finish when small appends keep pace with the copy", async () => {
  const { write, run, waiting } = await rewriteOf(5);
  const slices = watchSlices((nth) =>
    waiting.mock.calls.length > 0 ? undefined : write(entriesOf(5 * nth + 1, 5 * nth + 5, 1)),
  );
  expect(await run()).not.toBe("aborted");
  expect(slices.length).toBeLessThan(5);
});

test("a missing entry fails the copy even after an earlier batch", async () => {
  const { environment, write, run } = await rewriteOf(300, 0, singly);
  await environment.write([changeOf({ garbage: { from: 15n, to: 15n } })]);
  await write(entriesOf(301, 301, 1));
  await expect(run()).rejects.toMatchObject({ code: "gap", key: "/raft/entry/15" });
});

test("a cancelled copy stops copying other groups' entries", async () => {
  const { rewrite, run } = await rewriteOf(1, 600, singly);
  const { writeItems } = LogEnvironment.prototype;
  let slices = 0;
  const watched = vi.spyOn(LogEnvironment.prototype, "writeItems");
  watched.mockImplementation(function (this: LogEnvironment, items) {
    if (items.length > 1) {
      slices += 1;
      void rewrite.stop();
    }
    return writeItems.call(this, items);
  });
  onTestFinished(() => watched.mockRestore());
  expect([await run(), slices]).toEqual(["aborted", 1]);
});
