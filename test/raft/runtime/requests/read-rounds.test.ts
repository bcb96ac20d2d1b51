// Unit tests of the ReadIndex rounds that reads share. The tests respond in place of the core and set the applied index.

import { expect, test, vi } from "vitest";
import { Calls } from "../../../../src/raft/runtime/calls/calls.js";
import { NodeMetrics } from "../../../../src/raft/runtime/metrics.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { type ReadIndexOptions, Reads } from "../../../../src/raft/runtime/requests/reads.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { TestNode } from "../../../support/test-node.js";

const RETRY_MS = 1_000;

/** Creates the reads of a leader that has committed and applied index 5. */
function readsOf(id = 1n, maxPending = 2) {
  const clock = new ManualClock();
  const metrics = new NodeMetrics();
  const context = {
    clock,
    metrics,
    logger: SILENT,
    calls: new Calls(clock, 60_000, metrics),
    term: 2n,
    isLeader: true,
    leaderId: id,
    space: "ok" as const,
    isLogBlocked: false,
    wake: vi.fn(),
    runCycle: () => {},
    fail: () => {},
  };
  const state = { applied: 5n };
  const reads = new Reads(context, {
    id,
    maxPending,
    retryMs: RETRY_MS,
    leaseMs: 500,
    randomInt: (min) => min,
    appliedIndex: () => state.applied,
    committedIndex: () => 5n,
  });
  const { node } = new TestNode(id, { voters: [id] });
  const readIndex = vi.spyOn(node, "readIndexWithoutToken").mockReturnValue({ accepted: true });
  const rounds = () => readIndex.mock.calls.map(([requestCtx]) => requestCtx);
  const outcomes: unknown[] = [];
  return {
    clock,
    context,
    state,
    reads,
    readIndex,
    rounds,
    outcomes,
    turn: () => reads.flush(node),
    read: (options?: ReadIndexOptions) =>
      void reads.submit(options).then(
        (index) => outcomes.push(index),
        ({ code }) => outcomes.push(code),
      ),
    /** Confirms the last round, unless `nth` selects another. */
    confirm: (index: bigint, nth = -1) =>
      reads.confirmed([{ index, requestCtx: rounds().at(nth) ?? new Uint8Array() }]),
  };
}

type Scene = ReturnType<typeof readsOf>;

test("a round serves only the reads that arrived before it was sent", async () => {
  const { clock, read, turn, confirm, outcomes } = readsOf();
  read();
  turn();
  read();
  confirm(4n);
  await clock.settle();
  expect(outcomes).toEqual([4n]);
  turn();
  confirm(5n);
  await clock.settle();
  expect(outcomes).toEqual([4n, 5n]);
});

test.each(["gets no response", "is rejected by the core"])(
  "a round that %s is retried after an election timeout",
  async (how) => {
    const { clock, read, turn, confirm, readIndex, rounds, outcomes } = readsOf();
    if (how !== "gets no response") readIndex.mockReturnValueOnce({ accepted: false, reason: "readLimit" });
    read();
    const roundCounts = [0, RETRY_MS - 1, 1].map((afterMs) => {
      clock.jump(afterMs);
      turn();
      return rounds().length;
    });
    expect(roundCounts).toEqual([1, 1, 2]);
    confirm(4n, 0);
    confirm(5n);
    await clock.settle();
    expect(outcomes, "only the second round's response counts").toEqual([5n]);
  },
);

/** Starts reads at intervals, none of which gets a response. */
function overlapping(count: number, intervalMs = 10): Scene {
  const scene = readsOf(1n, 1_000);
  for (let started = 0; started < count; started += 1) {
    scene.read();
    scene.turn();
    scene.clock.jump(intervalMs);
  }
  return scene;
}

test("a response confirms its round and all earlier ones, but no later one", async () => {
  const { clock, confirm, outcomes } = overlapping(3);
  confirm(4n, 1);
  confirm(3n, 0);
  confirm(4n, 1);
  await clock.settle();
  expect(outcomes).toEqual([4n, 4n]);
  confirm(5n, 2);
  await clock.settle();
  expect(outcomes).toEqual([4n, 4n, 5n]);
});

test("a stream of reads does not use up its rounds at once, and has at most eight in flight", () => {
  expect(overlapping(10, 1).rounds().length).toBeLessThan(5);
  expect(overlapping(500, 1).rounds()).toHaveLength(8);
});

test("after a change of leader, one round repeats all that were in flight", async () => {
  const { clock, reads, turn, confirm, outcomes } = overlapping(3);
  reads.leaderChanged();
  turn();
  confirm(4n, 2);
  confirm(5n, 3);
  await clock.settle();
  expect(outcomes).toEqual([5n, 5n, 5n]);
});

test("a leader that loses its majority rejects the reads of all rounds", async () => {
  const { clock, reads, outcomes } = overlapping(2);
  reads.failUnconfirmed();
  await clock.settle();
  expect(outcomes).toEqual(["noLeader", "noLeader"]);
});

test("a round beyond the core's limit begins as soon as an earlier one ends", async () => {
  const { clock, read, readIndex, turn, confirm, outcomes } = overlapping(1);
  readIndex.mockReturnValueOnce({ accepted: false, reason: "readLimit" });
  read();
  turn();
  confirm(4n, 0);
  turn();
  confirm(5n);
  await clock.settle();
  expect(outcomes).toEqual([4n, 5n]);
});

test("a lease counts from the confirmed round, not from a later one in flight", () => {
  const { reads, read, confirm } = overlapping(2, 300);
  confirm(5n, 0);
  read({ lease: true });
  expect(reads.count).toBe(2);
});

test("a cancelled read starts no round", () => {
  const { read, turn, confirm, rounds, state } = readsOf();
  read();
  turn();
  confirm(state.applied + 1n);
  const caller = new AbortController();
  read({ signal: caller.signal });
  caller.abort();
  turn();
  expect(rounds()).toHaveLength(1);
});

test("a read cancelled before its index is applied does not count as served", () => {
  const { context, reads, state, read, turn, confirm } = readsOf();
  const caller = new AbortController();
  read({ signal: caller.signal });
  turn();
  confirm(6n);
  caller.abort();
  state.applied = 6n;
  reads.applied();
  expect(context.metrics.counters).toMatchObject({ readsServed: 0, readsFailed: 1 });
});

test("two nodes use different read contexts, even with the same random numbers", () => {
  const [one, other] = [1n, 2n].map((id) => {
    const { read, turn, rounds } = readsOf(id);
    read();
    turn();
    return rounds();
  });
  expect(one).not.toEqual(other);
});

test("a confirmed read survives a leader change and is served once applied", async () => {
  const { clock, reads, state, read, turn, confirm, outcomes } = readsOf();
  read();
  turn();
  confirm(7n);
  read();
  reads.failUnconfirmed();
  reads.leaderChanged();
  for (const [applied, expected] of [
    [6n, ["noLeader"]],
    [7n, ["noLeader", 7n]],
  ] as const) {
    state.applied = applied;
    reads.applied();
    await clock.settle();
    expect(outcomes).toEqual(expected);
  }
});

const END_OF_LEASE = Object.entries<(scene: Scene) => void>({
  "the members change": ({ reads }) => reads.membershipChanged(),
  "a transfer begins": ({ reads }) => reads.forfeitLease(),
  "the term changes": ({ context }) => Object.assign(context, { term: 3n }),
  "the node is deposed": ({ context }) => Object.assign(context, { isLeader: false }),
});

test.each(END_OF_LEASE)("a round grants no lease if %s before or after its response", (_, happen) => {
  for (const when of ["never", "before", "after"]) {
    const scene = readsOf();
    scene.read();
    scene.turn();
    if (when === "before") happen(scene);
    scene.confirm(5n);
    if (when === "after") happen(scene);
    scene.read({ lease: true });
    expect(scene.reads.count, when).toBe(when === "never" ? 0 : 1);
  }
});

test("a read that allows staleness is served at once, even at the pending limit", async () => {
  const { clock, state, read, turn, confirm, outcomes } = readsOf();
  state.applied = 3n;
  read();
  turn();
  confirm(2n);
  for (const maxStalenessMs of [0, undefined, 1]) read({ maxStalenessMs });
  await clock.settle();
  expect(outcomes).toEqual([2n, 3n]);
});
