// The log retains the entries that a peer needs after a snapshot, until that peer has caught up.

import { expect, test } from "vitest";
import type { ProgressStatus } from "../../../../src/raft/core/status.js";
import { LogRetention } from "../../../../src/raft/runtime/snapshots/log-retention.js";
import { progressOf } from "../../../support/progress.js";

const KEPT = 10;
const LOG = { firstIndex: 101n, applied: 500n, snapshotIndex: 300n, pinnedIndex: undefined };

const retentionOf = (progress: () => readonly ProgressStatus[]) =>
  new LogRetention({
    progress,
    isActive: () => true,
    mayBeBlocked: () => false,
    keepEntries: KEPT,
    maxRetainedEntries: 1_000,
  });

/** Returns the limit, read twice, after a snapshot was requested for node 2 with this progress. */
function limitFor(
  peer: Partial<ProgressStatus>,
  { isActive = true, mayBeBlocked = false, maxRetainedEntries = 1_000 } = {},
) {
  const progress = progressOf({ state: "Probe", ...peer });
  const options = { progress: () => [progress], isActive: () => isActive, mayBeBlocked: () => mayBeBlocked };
  const retention = new LogRetention({ ...options, keepEntries: KEPT, maxRetainedEntries });
  retention.begin(2n);
  return [retention.limit(LOG), retention.limit(LOG)];
}

test.each([
  ["the entries after a snapshot in flight", { state: "Snapshot", pendingSnapshot: 300n }, 300n],
  ["the entries that it lacks after the snapshot", { state: "Replicate", matched: 310n }, 310n],
  ["its missing entries while they exceed keepEntries", { state: "Replicate", matched: 489n }, 489n],
  [
    "nothing once keepEntries covers its lag",
    { state: "Replicate", matched: 490n, committedIndex: 490n },
    undefined,
  ],
  ["its missing entries while it restores", { state: "Replicate", matched: 490n, committedIndex: 5n }, 490n],
  ["the entries after a delivered snapshot", { matched: 5n, nextIdx: 251n }, 250n],
  ["its missing entries while it is probed", { state: "Probe", matched: 495n }, 495n],
  ["the entries after the newest snapshot if its next entry is compacted", { matched: 99n }, 300n],
  ["the whole log if it needs the first entry", { matched: 100n }, 100n],
] as const)("for a peer, the log retains %s", (_, peer, expected) => {
  expect(limitFor(peer)).toEqual([expected, expected]);
});

test("retains nothing for an inactive peer, and never more than maxRetainedEntries", () => {
  expect(limitFor({ matched: 200n }, { isActive: false })).toEqual([undefined, undefined]);
  expect(limitFor({ matched: 200n }, { maxRetainedEntries: 50 })).toEqual([450n, 450n]);
});

test.each([
  ["once its snapshot is delivered", { matched: 200n }, 200n],
  ["not while its snapshot is in flight", { state: "Snapshot", pendingSnapshot: 300n }, undefined],
  ["not after its snapshot has failed", { matched: 5n, nextIdx: 6n }, undefined],
] as const)("retains entries for a silent peer that may be blocked %s", (_, peer, expected) => {
  expect(limitFor(peer, { isActive: false, mayBeBlocked: true })).toEqual([expected, expected]);
});

test("retains the entries of the peer that lags most", () => {
  const matched = new Map([
    [2n, 300n],
    [3n, 200n],
    [4n, 400n],
  ]);
  const retention = retentionOf(() =>
    [...matched].map(([id, index]) => progressOf({ id, matched: index, committedIndex: index })),
  );
  for (const id of matched.keys()) retention.begin(id);
  expect(retention.limit(LOG)).toBe(200n);
  matched.set(3n, 500n);
  expect(retention.limit(LOG)).toBe(300n);
  // A peer that has caught up is no longer tracked when it lags again.
  matched.set(3n, 250n);
  expect(retention.limit(LOG)).toBe(300n);
  retention.begin(3n);
  expect(retention.limit(LOG)).toBe(250n);
});

test.each([
  { snapshotIndex: 100n, pinnedIndex: 450n, expected: 100n },
  { snapshotIndex: 99n, pinnedIndex: 450n, expected: 450n },
  { snapshotIndex: 99n, pinnedIndex: undefined, expected: undefined },
])("retains from the pending snapshot if the newest is too old: %o", (given) => {
  const retention = retentionOf(() => [progressOf({ state: "Probe", matched: 5n })]);
  retention.begin(2n);
  expect(retention.limit({ ...LOG, ...given })).toBe(given.expected);
});

test("tracks a snapshot's receiver until it catches up or this node stops leading", () => {
  let peers: ProgressStatus[] = [];
  const retention = retentionOf(() => peers);
  const limitWith = (...given: Partial<ProgressStatus>[]) => {
    peers = given.map(progressOf);
    return retention.limit(LOG);
  };
  expect(limitWith({ matched: 200n }), "a peer that lags without a snapshot").toBeUndefined();
  expect(limitWith({ state: "Snapshot", pendingSnapshot: 300n })).toBe(300n);
  expect(limitWith({ matched: 310n })).toBe(310n);
  expect([limitWith(), limitWith({ matched: 310n })]).toEqual([undefined, undefined]);
});
