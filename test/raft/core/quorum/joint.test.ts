// Compares the decisions of a joint configuration with naive counting in each half.

import assert from "node:assert/strict";
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { JointConfig } from "../../../../src/raft/core/quorum/joint.js";
import { type AckedIndex, MajorityConfig } from "../../../../src/raft/core/quorum/majority.js";
import { minOf, type NodeId } from "../../../../src/raft/core/types.js";
import { propertyRuns } from "../../../support/property.js";
import { naiveCommittedIndex, naiveVoteResult } from "./naive-quorum.js";

const id = fc.bigInt(1n, 9n);
const half = fc.uniqueArray(id, { maxLength: 7 });
const acks = fc
  .array(fc.tuple(id, fc.record({ index: fc.bigInt(0n, 9n), groupId: fc.bigInt(0n, 2n) })))
  .map((entries) => new Map<NodeId, AckedIndex>(entries));
const votes = fc.array(fc.tuple(id, fc.boolean())).map((entries) => new Map<NodeId, boolean>(entries));

function joint(incoming: readonly NodeId[], outgoing: readonly NodeId[] = []): JointConfig {
  return new JointConfig(new MajorityConfig(incoming), new MajorityConfig(outgoing));
}

describe("a joint configuration", () => {
  test("commits the lower index of its halves, with group commit only if both use it", async () => {
    await fc.assert(
      fc.property(half, half, acks, fc.boolean(), (incoming, outgoing, acked, useGroupCommit) => {
        const halves = [incoming, outgoing].map((ids) =>
          naiveCommittedIndex(
            ids.map((voter) => acked.get(voter)),
            useGroupCommit,
          ),
        );
        const config = joint(incoming, outgoing);
        assert.deepEqual(
          config.committedIndex(useGroupCommit, (voter) => acked.get(voter)),
          {
            index: halves.map(({ index }) => index).reduce(minOf),
            usedGroupCommit: halves.every(({ usedGroupCommit }) => usedGroupCommit),
          },
        );
        assert.equal(
          config.majorityIndex((voter) => acked.get(voter)?.index ?? 0n),
          config.committedIndex(false, (voter) => acked.get(voter)).index,
        );
      }),
      propertyRuns(3_000),
    );
  });

  test("wins a vote when both halves do, and loses when either does", async () => {
    await fc.assert(
      fc.property(half, half, votes, (incoming, outgoing, given) => {
        const results = [incoming, outgoing].map((ids) =>
          naiveVoteResult(ids.map((voter) => given.get(voter))),
        );
        const expected = results.includes("lost") ? "lost" : results.includes("pending") ? "pending" : "won";
        assert.equal(
          joint(incoming, outgoing).voteResult((voter) => given.get(voter)),
          expected,
        );
      }),
      propertyRuns(2_000),
    );
  });

  test("contains the voters of both halves, and lists each once in id order", () => {
    const config = joint([9n, 1n, 4n], [4n, 2n]);
    expect(config.ids()).toEqual([1n, 2n, 4n, 9n]);
    expect([1n, 2n, 3n, 4n, 9n].filter((voter) => config.contains(voter))).toEqual([1n, 2n, 4n, 9n]);
    expect(Object.isFrozen(config.ids())).toBe(true);
  });

  test("is a singleton only with one voter and no outgoing half", () => {
    expect(joint([1n]).isSingleton()).toBe(true);
    expect(joint([1n], [1n]).isSingleton()).toBe(false);
    expect(joint([1n, 2n]).isSingleton()).toBe(false);
    expect(joint([], [1n]).isSingleton()).toBe(false);
    expect(joint([]).isSingleton()).toBe(false);
    expect(joint([1n]).isJoint(), "joint without outgoing voters").toBe(false);
    expect(joint([1n], [2n]).isJoint(), "joint with outgoing voters").toBe(true);
  });
});
