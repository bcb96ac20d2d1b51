// Compares majority decisions with naive counting, at sizes that cover each sorting strategy.

import assert from "node:assert/strict";
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import {
  type AckedIndex,
  INFINITE_INDEX,
  MajorityConfig,
} from "../../../../src/raft/core/quorum/majority.js";
import { NodeIdSet } from "../../../../src/raft/core/quorum/node-id-set.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import { propertyRuns } from "../../../support/property.js";
import { naiveCommittedIndex, naiveVoteResult } from "./naive-quorum.js";

const index = fc.oneof(fc.bigInt(0n, 12n), fc.bigInt(0n, INFINITE_INDEX));
const ack = fc.option(fc.record({ index, groupId: fc.bigInt(0n, 3n) }), { nil: undefined });
/** Mostly small groups, as in practice, and some too large for insertion sort. */
const voters = <T>(value: fc.Arbitrary<T>): fc.Arbitrary<Map<NodeId, T>> =>
  fc
    .oneof(
      { weight: 4, arbitrary: fc.uniqueArray(fc.bigInt(1n, 20n), { maxLength: 7 }) },
      {
        weight: 1,
        arbitrary: fc.uniqueArray(fc.bigInt(1n, INFINITE_INDEX), {
          minLength: 15,
          maxLength: 24,
          size: "max",
        }),
      },
    )
    .chain((ids) =>
      fc
        .array(value, { minLength: ids.length, maxLength: ids.length })
        .map((values) => new Map(ids.flatMap((id, at): [NodeId, T][] => pair(id, values, at)))),
    );

function pair<T>(id: NodeId, values: readonly T[], at: number): [NodeId, T][] {
  return values.slice(at, at + 1).map((value) => [id, value]);
}

describe("the index that a majority has acknowledged", () => {
  test("matches naive counting, with and without group commit", async () => {
    await fc.assert(
      fc.property(voters<AckedIndex | undefined>(ack), fc.boolean(), (acks, useGroupCommit) => {
        const config = new MajorityConfig(acks.keys());
        const result = config.committedIndex(useGroupCommit, (id) => acks.get(id));
        assert.deepEqual(result, naiveCommittedIndex([...acks.values()], useGroupCommit));
      }),
      propertyRuns(3_000),
    );
  });
});

describe("the result of a vote", () => {
  test("is won or lost exactly when no missing vote can change it", async () => {
    await fc.assert(
      fc.property(voters(fc.option(fc.boolean(), { nil: undefined })), (votes) => {
        const config = new MajorityConfig(votes.keys());
        assert.equal(
          config.voteResult((id) => votes.get(id)),
          naiveVoteResult([...votes.values()]),
        );
      }),
      propertyRuns(2_000),
    );
  });
});

describe("a set of ids", () => {
  test("holds each id once, in ascending order", async () => {
    await fc.assert(
      fc.property(fc.array(fc.bigInt(0n, 60n)), (ids) => {
        const set = new NodeIdSet(ids);
        const expected = [...new Set(ids)].sort((a, b) => Number(a - b));
        assert.deepEqual(set.ids(), expected);
        assert.deepEqual([...set], expected);
        assert.equal(set.size, expected.length);
        for (let id = 0n; id <= 61n; id++) assert.equal(set.has(id), expected.includes(id));
      }),
      propertyRuns(300),
    );
  });

  test("cannot be mutated through its source or its ids()", () => {
    const source = new Set([1n, 2n]);
    const config = new MajorityConfig(source);
    source.add(3n);
    expect(config.ids()).toEqual([1n, 2n]);
    expect(Object.isFrozen(config.ids())).toBe(true);
  });
});
