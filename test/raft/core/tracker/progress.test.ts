// Covers each state transition of a Progress and each rule for stale messages. No sequence of calls may resend matched entries.

import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { InvariantViolation } from "../../../../src/raft/core/errors.js";

import { Progress } from "../../../../src/raft/core/tracker/progress.js";
import { NO_INDEX, NO_LIMIT, type ProgressStateName } from "../../../../src/raft/core/types.js";
import { propertyRuns } from "../../../support/property.js";

interface Given {
  readonly state?: ProgressStateName;
  readonly matched?: bigint;
  readonly nextIdx?: bigint;
  readonly pendingSnapshot?: bigint;
  readonly capacity?: number;
  readonly maxBytes?: number;
}

function given({
  state = "Probe",
  matched = 0n,
  nextIdx = 1n,
  pendingSnapshot = NO_INDEX,
  capacity = 256,
  maxBytes = NO_LIMIT,
}: Given = {}): Progress {
  const progress = new Progress(nextIdx, capacity, maxBytes);
  progress.state = state;
  progress.matched = matched;
  progress.pendingSnapshot = pendingSnapshot;
  return progress;
}

describe("state transitions", () => {
  test.for([
    { from: "Replicate", pendingSnapshot: NO_INDEX, nextIdx: 2n, why: "forgets the appends in flight" },
    { from: "Snapshot", pendingSnapshot: 10n, nextIdx: 11n, why: "continues after a delivered snapshot" },
    { from: "Snapshot", pendingSnapshot: NO_INDEX, nextIdx: 2n, why: "ignores a failed snapshot" },
    { from: "Probe", pendingSnapshot: NO_INDEX, nextIdx: 2n, why: "starts over" },
  ] as const)(
    "becomeProbe() from $from (snapshot $pendingSnapshot) $why",
    ({ from, pendingSnapshot, nextIdx }) => {
      const progress = given({ state: from, matched: 1n, nextIdx: 5n, pendingSnapshot });
      progress.pause();
      progress.becomeProbe();
      expect(progress).toMatchObject({
        state: "Probe",
        matched: 1n,
        nextIdx,
        paused: false,
        pendingSnapshot: NO_INDEX,
      });
    },
  );

  test("becomeReplicate() resumes after the matched index", () => {
    const progress = given({ matched: 1n, nextIdx: 5n });
    progress.becomeReplicate();
    expect(progress).toMatchObject({ state: "Replicate", matched: 1n, nextIdx: 2n });
  });

  test("becomeSnapshot() pauses and sets the next index after the snapshot", () => {
    const progress = given({ matched: 1n, nextIdx: 5n });
    progress.becomeSnapshot(10n);
    expect(progress).toMatchObject({ state: "Snapshot", matched: 1n, pendingSnapshot: 10n, nextIdx: 11n });
    expect(progress.isPaused()).toBe(true);
    progress.resume();
    expect(progress.isPaused()).toBe(true);
    expect(() => progress.sentEntries(1, 1)).toThrow(
      new InvariantViolation("an append was sent to a peer that waits for a snapshot"),
    );
  });

  test("a transition empties the inflight window", () => {
    const progress = given({ state: "Replicate", capacity: 2, maxBytes: 10 });
    progress.sentEntries(1, 9);
    progress.sentEntries(1, 9);
    expect(progress.isPaused()).toBe(true);
    progress.becomeProbe();
    progress.becomeReplicate();
    expect(progress.inflights).toMatchObject({ count: 0, bytes: 0 });
    expect(progress.isPaused()).toBe(false);
  });

  test("isSnapshotCaughtUp() holds only in Snapshot, once the snapshot is matched", () => {
    const progress = given({ state: "Snapshot", matched: 9n, pendingSnapshot: 10n });
    expect(progress.isSnapshotCaughtUp()).toBe(false);
    progress.maybeUpdate(10n);
    expect(progress.isSnapshotCaughtUp()).toBe(true);
    progress.becomeProbe();
    expect(progress.isSnapshotCaughtUp()).toBe(false);
  });
});

describe("a reset", () => {
  test("clears replication state but keeps the commit index and commit group", () => {
    const progress = given({ state: "Replicate", matched: 4n, nextIdx: 9n, capacity: 8 });
    progress.sentEntries(1, 5);
    progress.pendingRequestSnapshot = 3n;
    progress.recentActive = true;
    progress.isLearner = true;
    progress.commitGroupId = 6n;
    progress.updateCommitted(4n);
    progress.reset(21n, 2, 100);
    expect(progress).toMatchObject({
      state: "Probe",
      matched: 0n,
      nextIdx: 21n,
      paused: false,
      pendingSnapshot: NO_INDEX,
      pendingRequestSnapshot: NO_INDEX,
      recentActive: false,
      isLearner: true,
      committedIndex: 4n,
      commitGroupId: 6n,
    });
    expect(progress.inflights).toMatchObject({ count: 0, bytes: 0, capacity: 2 });
  });

  test("clears a pending probe or snapshot", () => {
    const probed = given({ matched: 2n, nextIdx: 3n });
    probed.sentEntries(1, 5);
    const fed = given({ state: "Replicate", matched: 2n, nextIdx: 3n });
    fed.becomeSnapshot(30n);
    for (const progress of [probed, fed]) {
      progress.reset(21n, 2, 100);
      expect(progress).toMatchObject({ state: "Probe", paused: false, pendingSnapshot: NO_INDEX });
      expect(progress.isPaused()).toBe(false);
      progress.becomeProbe();
      expect(progress.nextIdx).toBe(1n);
    }
  });
});

describe("an acknowledgement", () => {
  test.for([
    { index: 2n, matched: 3n, nextIdx: 5n, isNews: false },
    { index: 3n, matched: 3n, nextIdx: 5n, isNews: false },
    { index: 4n, matched: 4n, nextIdx: 5n, isNews: true },
    { index: 5n, matched: 5n, nextIdx: 6n, isNews: true },
  ])("of $index advances a peer matched at 3 only if it is higher", ({ index, matched, nextIdx, isNews }) => {
    const progress = given({ matched: 3n, nextIdx: 5n });
    progress.pause();
    expect(progress.maybeUpdate(index)).toBe(isNews);
    expect(progress).toMatchObject({ matched, nextIdx, paused: !isNews });
  });
});

describe("a rejection", () => {
  test.for<{
    readonly why: string;
    readonly state: "Probe" | "Replicate";
    readonly matched: bigint;
    readonly nextIdx: bigint;
    readonly rejected: bigint;
    readonly hint: bigint;
    readonly taken: boolean;
    readonly next: bigint;
  }>([
    {
      why: "is stale when it is for the matched index",
      state: "Replicate",
      matched: 5n,
      nextIdx: 10n,
      rejected: 5n,
      hint: 5n,
      taken: false,
      next: 10n,
    },
    {
      why: "is stale when it is for a lower index",
      state: "Replicate",
      matched: 5n,
      nextIdx: 10n,
      rejected: 4n,
      hint: 4n,
      taken: false,
      next: 10n,
    },
    {
      why: "goes back to the matched index, not to the hint",
      state: "Replicate",
      matched: 5n,
      nextIdx: 10n,
      rejected: 9n,
      hint: 7n,
      taken: true,
      next: 6n,
    },
    {
      why: "is stale when nothing has been sent yet",
      state: "Probe",
      matched: 0n,
      nextIdx: 0n,
      rejected: 0n,
      hint: 0n,
      taken: false,
      next: 0n,
    },
    {
      why: "is stale when it is not for the last probe",
      state: "Probe",
      matched: 0n,
      nextIdx: 10n,
      rejected: 5n,
      hint: 5n,
      taken: false,
      next: 10n,
    },
    {
      why: "goes back by one without a better hint",
      state: "Probe",
      matched: 0n,
      nextIdx: 10n,
      rejected: 9n,
      hint: 9n,
      taken: true,
      next: 9n,
    },
    {
      why: "goes back to the first entry",
      state: "Probe",
      matched: 0n,
      nextIdx: 2n,
      rejected: 1n,
      hint: 1n,
      taken: true,
      next: 1n,
    },
    {
      why: "never goes back before the first entry",
      state: "Probe",
      matched: 0n,
      nextIdx: 1n,
      rejected: 0n,
      hint: 0n,
      taken: true,
      next: 1n,
    },
    {
      why: "goes back to the entry after the hint",
      state: "Probe",
      matched: 0n,
      nextIdx: 10n,
      rejected: 9n,
      hint: 2n,
      taken: true,
      next: 3n,
    },
    {
      why: "goes back to the first entry if no entry matches",
      state: "Probe",
      matched: 0n,
      nextIdx: 10n,
      rejected: 9n,
      hint: 0n,
      taken: true,
      next: 1n,
    },
    {
      why: "stays above the matched index when it is late",
      state: "Probe",
      matched: 5n,
      nextIdx: 7n,
      rejected: 6n,
      hint: 2n,
      taken: true,
      next: 6n,
    },
    {
      why: "stays above the matched index when it is late and for that index",
      state: "Probe",
      matched: 5n,
      nextIdx: 6n,
      rejected: 5n,
      hint: 0n,
      taken: true,
      next: 6n,
    },
  ])("$why ($state)", ({ state, matched, nextIdx, rejected, hint, taken, next }) => {
    const progress = given({ state, matched, nextIdx });
    progress.pause();
    expect(progress.maybeDecrTo(rejected, hint, NO_INDEX)).toBe(taken);
    expect(progress).toMatchObject({ matched, nextIdx: next });
    if (state === "Probe") expect(progress.paused).toBe(!taken);
  });

  test("is stale while a snapshot is in flight", () => {
    const progress = given({ matched: 2n });
    progress.becomeSnapshot(10n);
    expect(progress.maybeDecrTo(10n, 2n, NO_INDEX)).toBe(false);
    expect(progress.nextIdx).toBe(11n);
  });

  test("with a snapshot request is accepted even if it is not for the last probe", () => {
    const progress = given({ matched: 2n, nextIdx: 10n });
    progress.pause();
    expect(progress.maybeDecrTo(5n, 5n, 7n)).toBe(true);
    expect(progress).toMatchObject({ nextIdx: 10n, pendingRequestSnapshot: 7n, paused: false });
    expect(progress.maybeDecrTo(5n, 5n, 8n)).toBe(true);
    expect(progress.pendingRequestSnapshot, "the first request is kept").toBe(7n);
  });

  test("with a snapshot request is stale in Replicate only below the matched index", () => {
    const progress = given({ state: "Replicate", matched: 5n, nextIdx: 10n });
    expect(progress.maybeDecrTo(4n, 4n, 5n)).toBe(false);
    expect(progress.pendingRequestSnapshot).toBe(NO_INDEX);
    expect(progress.maybeDecrTo(5n, 5n, 5n)).toBe(true);
    expect(progress).toMatchObject({ pendingRequestSnapshot: 5n, nextIdx: 10n });
  });
});

describe("flow control", () => {
  test.for([
    { state: "Probe", paused: false, isPaused: false },
    { state: "Probe", paused: true, isPaused: true },
    { state: "Replicate", paused: false, isPaused: false },
    { state: "Replicate", paused: true, isPaused: false },
    { state: "Snapshot", paused: false, isPaused: true },
    { state: "Snapshot", paused: true, isPaused: true },
  ] as const)(
    "isPaused() in $state with free slots and paused = $paused is $isPaused",
    ({ state, paused, isPaused }) => {
      const progress = given({ state });
      progress.paused = paused;
      expect(progress.isPaused()).toBe(isPaused);
    },
  );

  test("does not pause Probe after an empty append", () => {
    const progress = given();
    progress.sentEntries(0, 0);
    expect(progress.isPaused()).toBe(false);
  });

  test("counts entries added to the last append in the same slot", () => {
    const progress = given({ state: "Replicate", nextIdx: 3n, capacity: 2, maxBytes: 100 });
    progress.sentEntries(1, 10);
    progress.addedToLastAppend(0, 0);
    expect(progress).toMatchObject({ nextIdx: 4n, paused: false });
    progress.addedToLastAppend(3, 60);
    expect(progress).toMatchObject({ nextIdx: 7n, paused: false });
    expect(progress.inflights).toMatchObject({ count: 1, bytes: 70 });
    progress.addedToLastAppend(1, 30);
    expect(progress.isPaused(), "the byte limit is reached").toBe(true);
    progress.inflights.freeTo(6n);
    expect(progress.inflights.count, "its last entry is 7").toBe(1);
    progress.inflights.freeTo(7n);
    expect(progress.isPaused()).toBe(false);
  });

  test("does not pause when no entries are added to the last append", () => {
    const progress = given({ state: "Replicate", capacity: 1 });
    progress.sentEntries(1, 10);
    progress.resume();
    progress.addedToLastAppend(0, 0);
    expect(progress.isPaused()).toBe(false);
  });

  test("counts entries added to an untracked append as a new append", () => {
    const empty = given({ state: "Replicate", nextIdx: 3n });
    empty.addedToLastAppend(2, 10);
    expect(empty.nextIdx).toBe(5n);
    expect(empty.inflights).toMatchObject({ count: 1, bytes: 10 });
    const probing = given({ nextIdx: 3n });
    probing.addedToLastAppend(2, 10);
    expect(probing).toMatchObject({ nextIdx: 3n, paused: true });
  });

  test("allows one empty append through a full window after a response", () => {
    const progress = given({ state: "Replicate", capacity: 1 });
    progress.sentEntries(1, 10);
    expect(progress.isPaused()).toBe(true);
    progress.resume();
    expect(progress.isPaused()).toBe(false);
    expect(progress.inflights.full(), "so that the leader knows to send no entries").toBe(true);
    const before = progress.nextIdx;
    progress.sentEntries(0, 0);
    expect(progress.isPaused()).toBe(true);
    expect(progress.nextIdx).toBe(before);
    expect(progress.inflights.count).toBe(1);
    progress.resume();
    expect(() => progress.sentEntries(1, 10)).toThrow(InvariantViolation);
    expect(progress.nextIdx, "a rejected append must not advance the next index").toBe(before);
  });

  test("resumes at once when a full window is enlarged", () => {
    const progress = given({ state: "Replicate", capacity: 1 });
    progress.sentEntries(1, 10);
    progress.inflights.setCapacity(2);
    expect(progress.isPaused()).toBe(false);
  });
});

describe("random sequences of calls", () => {
  const index = fc.bigInt(0n, 30n);
  type Call = (progress: Progress) => void;
  const call: fc.Arbitrary<Call> = fc.oneof(
    index.map((value) => (progress: Progress) => void progress.maybeUpdate(value)),
    fc.tuple(index, index, fc.bigInt(0n, 2n)).map(
      ([rejected, hint, request]) =>
        (progress: Progress) =>
          void progress.maybeDecrTo(rejected, hint, request),
    ),
    // A rejection of exactly the last append, which random indexes would rarely hit.
    fc.tuple(index).map(
      ([hint]) =>
        (progress: Progress) =>
          void progress.maybeDecrTo(progress.nextIdx - 1n, hint, NO_INDEX),
    ),
    fc.nat({ max: 3 }).map((count) => (progress: Progress) => {
      if (progress.isPaused()) return;
      progress.sentEntries(progress.inflights.full() ? 0 : count, count * 10);
    }),
    fc.nat({ max: 3 }).map((count) => (progress: Progress) => {
      if (progress.isPaused() || progress.inflights.full()) return;
      progress.addedToLastAppend(count, count * 10);
    }),
    index.map((value) => (progress: Progress) => progress.inflights.freeTo(value)),
    index.map((value) => (progress: Progress) => progress.becomeSnapshot(value)),
    fc.constantFrom<Call>(
      (progress) => progress.becomeProbe(),
      (progress) => progress.becomeReplicate(),
      (progress) => progress.snapshotFailure(),
      (progress) => progress.pause(),
      (progress) => progress.resume(),
    ),
  );

  test("the matched index never decreases and stays below the next index", async () => {
    await fc.assert(
      fc.property(fc.array(call, { maxLength: 60 }), (calls) => {
        const progress = new Progress(1n, 4, 100);
        let matched = 0n;
        for (const step of calls) {
          step(progress);
          expect(progress.matched).toBeGreaterThanOrEqual(matched);
          expect(progress.nextIdx).toBeGreaterThan(progress.matched);
          matched = progress.matched;
        }
      }),
      propertyRuns(500),
    );
  });
});
