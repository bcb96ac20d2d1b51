import { describe, expect, test } from "vitest";
import { JointConfig } from "../../../../src/raft/core/quorum/joint.js";
import { MajorityConfig } from "../../../../src/raft/core/quorum/majority.js";
import { NodeIdSet } from "../../../../src/raft/core/quorum/node-id-set.js";
import type { Configuration } from "../../../../src/raft/core/tracker/configuration.js";
import type { Progress } from "../../../../src/raft/core/tracker/progress.js";
import { ProgressTracker } from "../../../../src/raft/core/tracker/progress-tracker.js";
import { NO_LIMIT, type NodeId } from "../../../../src/raft/core/types.js";

interface Members {
  readonly incoming: readonly NodeId[];
  readonly outgoing?: readonly NodeId[];
  readonly learners?: readonly NodeId[];
  readonly learnersNext?: readonly NodeId[];
}

function configuration({
  incoming,
  outgoing = [],
  learners = [],
  learnersNext = [],
}: Members): Configuration {
  return {
    voters: new JointConfig(new MajorityConfig(incoming), new MajorityConfig(outgoing)),
    learners: new NodeIdSet(learners),
    learnersNext: new NodeIdSet(learnersNext),
    autoLeave: false,
  };
}

function trackerOf(members: Members): ProgressTracker {
  const tracker = new ProgressTracker(8, NO_LIMIT);
  const { voters, learners } = configuration(members);
  tracker.applyConf(
    configuration(members),
    [...voters.ids(), ...learners].map((id) => ({ id, kind: "add" })),
    1n,
  );
  return tracker;
}

function progressOf(tracker: ProgressTracker, id: NodeId): Progress {
  const progress = tracker.get(id);
  if (progress === undefined) throw new Error(`no progress for ${id}`);
  return progress;
}

describe("votes", () => {
  test("can be tallied without being recorded", () => {
    const tracker = trackerOf({ incoming: [1n, 2n, 3n] });
    expect(
      tracker.voteResult(
        new Map([
          [1n, true],
          [3n, true],
        ]),
      ),
    ).toBe("won");
    expect(tracker.tallyVotes().granted).toBe(0);
  });
});

describe("a quorum", () => {
  test("needs a majority of both halves, without learners", () => {
    const tracker = trackerOf({ incoming: [1n, 2n, 3n], outgoing: [1n, 4n, 5n], learners: [6n] });
    expect(tracker.hasQuorum(new Set([1n, 2n]))).toBe(false);
    expect(tracker.hasQuorum(new Set([1n, 2n, 6n]))).toBe(false);
    expect(tracker.hasQuorum(new Set([1n, 2n, 5n]))).toBe(true);
    expect(tracker.hasQuorum(new Set([2n, 3n, 4n, 5n]))).toBe(true);
    expect(tracker.hasQuorum(new Set())).toBe(false);
  });

  test("is recently active if its members responded since the last check", () => {
    const tracker = trackerOf({ incoming: [1n, 2n, 3n, 4n, 5n] });
    expect(tracker.quorumRecentlyActive(1n), "new members count as active").toBe(true);
    expect(tracker.quorumRecentlyActive(1n), "and only the first time").toBe(false);
    progressOf(tracker, 4n).recentActive = true;
    expect(tracker.quorumRecentlyActive(1n)).toBe(false);
    progressOf(tracker, 4n).recentActive = true;
    progressOf(tracker, 5n).recentActive = true;
    expect(tracker.quorumRecentlyActive(1n)).toBe(true);
    expect(tracker.ids()).toHaveLength(5);
    const active = tracker.ids().filter((id) => progressOf(tracker, id).recentActive);
    expect(active, "the peers that still count as active").toEqual([1n]);
  });

  test("counts a voter of both halves as active in both", () => {
    const tracker = trackerOf({ incoming: [1n, 2n, 3n], outgoing: [2n, 3n, 4n] });
    tracker.quorumRecentlyActive(1n);
    progressOf(tracker, 2n).recentActive = true;
    expect(tracker.quorumRecentlyActive(1n)).toBe(false);
    progressOf(tracker, 2n).recentActive = true;
    progressOf(tracker, 3n).recentActive = true;
    expect(tracker.quorumRecentlyActive(1n)).toBe(true);
  });

  test("does not count the checking node if it is a learner or removed", () => {
    const tracker = trackerOf({ incoming: [1n, 2n, 3n], learners: [4n] });
    tracker.quorumRecentlyActive(4n);
    for (const self of [4n, 9n]) {
      progressOf(tracker, 2n).recentActive = true;
      expect(tracker.quorumRecentlyActive(self)).toBe(false);
    }
  });
});

describe("members", () => {
  test("are listed in id order, in an immutable array", () => {
    const tracker = trackerOf({ incoming: [9n, 1n, 5n], learners: [3n] });
    const before = tracker.ids();
    expect(before).toEqual([1n, 3n, 5n, 9n]);
    expect(tracker.ids(), "every broadcast iterates over it").toBe(before);
    expect(Object.isFrozen(before)).toBe(true);
    tracker.applyConf(
      configuration({ incoming: [1n, 2n, 5n], learners: [3n] }),
      [
        { id: 2n, kind: "add" },
        { id: 9n, kind: "remove" },
      ],
      1n,
    );
    expect(tracker.ids()).toEqual([1n, 2n, 3n, 5n]);
    expect(before).toEqual([1n, 3n, 5n, 9n]);
    expect(tracker.get(9n)).toBeUndefined();
  });

  test("that are removed and re-added in one change get fresh progress", () => {
    const tracker = trackerOf({ incoming: [1n, 2n] });
    progressOf(tracker, 2n).matched = 7n;
    progressOf(tracker, 2n).commitGroupId = 3n;
    tracker.applyConf(
      tracker.conf,
      [
        { id: 2n, kind: "remove" },
        { id: 2n, kind: "add" },
      ],
      50n,
    );
    expect(progressOf(tracker, 2n)).toMatchObject({ matched: 0n, nextIdx: 50n, commitGroupId: 0n });
  });

  test("are reported in id order, in a fresh ConfState", () => {
    const tracker = trackerOf({
      incoming: [9n, 10n, 1n],
      outgoing: [3n, 2n],
      learners: [8n, 7n],
      learnersNext: [2n],
    });
    const state = tracker.toConfState();
    expect(state).toMatchObject({
      voters: [1n, 9n, 10n],
      votersOutgoing: [2n, 3n],
      learners: [7n, 8n],
      learnersNext: [2n],
      autoLeave: false,
    });
    state.voters.push(77n);
    state.learners.length = 0;
    expect(tracker.toConfState().voters).toEqual([1n, 9n, 10n]);
    expect(tracker.toConfState().learners).toEqual([7n, 8n]);
    expect(tracker.isVoter(77n)).toBe(false);
  });

  test("are removed by clear(), along with their votes", () => {
    const tracker = trackerOf({ incoming: [1n], learners: [2n] });
    tracker.recordVote(1n, true);
    tracker.groupCommit = true;
    tracker.clear();
    expect(tracker.ids()).toEqual([]);
    expect(tracker.toConfState()).toMatchObject({ voters: [], learners: [] });
    expect(tracker.get(1n)).toBeUndefined();
    expect(tracker.groupCommit).toBe(true);
    tracker.applyConf(configuration({ incoming: [1n] }), [{ id: 1n, kind: "add" }], 1n);
    expect(tracker.tallyVotes()).toEqual({ granted: 0, rejected: 0, result: "pending" });
  });
});
