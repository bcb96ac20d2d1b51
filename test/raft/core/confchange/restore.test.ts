import { create } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { type ConfState, ConfStateSchema } from "../../../../src/gen/eraftpb_pb.js";
import { confStateEquals } from "../../../../src/raft/core/confchange/conf-change.js";
import { restore } from "../../../../src/raft/core/confchange/restore.js";
import { ConfChangeError } from "../../../../src/raft/core/errors.js";
import { ProgressTracker } from "../../../../src/raft/core/tracker/progress-tracker.js";
import { NO_LIMIT } from "../../../../src/raft/core/types.js";
import { propertyRuns } from "../../../support/property.js";

type Fields = Partial<Omit<ConfState, "$typeName" | "$unknown">>;

const confState = (fields: Fields): ConfState => create(ConfStateSchema, fields);
const newTracker = (): ProgressTracker => new ProgressTracker(10, NO_LIMIT);

/** Valid assignments of ids to roles, joint or not. */
const soundConfState: fc.Arbitrary<ConfState> = fc
  .record({
    ids: fc.shuffledSubarray([1n, 2n, 3n, 4n, 5n, 6n, 7n, 8n], { minLength: 1 }),
    roles: fc.array(fc.constantFrom("voter", "both", "outgoing", "next", "learner"), {
      minLength: 8,
      maxLength: 8,
    }),
    isJoint: fc.boolean(),
    autoLeave: fc.boolean(),
  })
  .map(({ ids, roles, isJoint, autoLeave }) => {
    // The first id is always a voter, in both halves if the configuration is joint.
    const withRole = (...wanted: string[]): bigint[] =>
      ids.filter((_, at) => wanted.includes(at === 0 ? "both" : (roles[at] ?? "")));
    return isJoint
      ? confState({
          voters: withRole("voter", "both"),
          votersOutgoing: withRole("both", "outgoing", "next"),
          learners: withRole("learner"),
          learnersNext: withRole("next"),
          autoLeave,
        })
      : confState({ voters: withRole("voter", "both"), learners: withRole("learner", "next", "outgoing") });
  });

describe("restoring a membership", () => {
  test("round-trips, with fresh progress for every member", async () => {
    await fc.assert(
      fc.property(soundConfState, (stored) => {
        const tracker = newTracker();
        restore(tracker, 20n, stored);
        expect(confStateEquals(tracker.toConfState(), stored)).toBe(true);
        const members = new Set([...stored.voters, ...stored.votersOutgoing, ...stored.learners]);
        expect(new Set(tracker.ids())).toEqual(members);
        for (const id of tracker.ids()) {
          expect(tracker.get(id)).toMatchObject({
            nextIdx: 20n,
            matched: 0n,
            recentActive: true,
            isLearner: stored.learners.includes(id),
          });
        }
      }),
      propertyRuns(),
    );
  });

  test("accepts the empty membership of a node that has not joined", () => {
    const tracker = newTracker();
    restore(tracker, 5n, confState({}));
    expect(tracker.ids()).toEqual([]);
  });

  test.for<{ readonly why: string; readonly fields: Fields }>([
    { why: "learners without a voter", fields: { learners: [1n] } },
    { why: "outgoing voters without incoming voters", fields: { votersOutgoing: [1n] } },
    { why: "a learner that is also a voter", fields: { voters: [1n, 2n], learners: [2n] } },
    {
      why: "a learner that is also an outgoing voter",
      fields: { voters: [1n], votersOutgoing: [1n, 2n], learners: [2n] },
    },
    {
      why: "a future learner that is not an outgoing voter",
      fields: { voters: [1n], votersOutgoing: [1n], learnersNext: [2n] },
    },
    {
      why: "a future learner that is an incoming voter",
      fields: { voters: [1n], votersOutgoing: [1n], learnersNext: [1n] },
    },
    { why: "a future learner outside a joint configuration", fields: { voters: [1n], learnersNext: [1n] } },
    { why: "autoLeave outside a joint configuration", fields: { voters: [1n], autoLeave: true } },
    { why: "autoLeave in an empty configuration", fields: { autoLeave: true } },
    { why: "node 0", fields: { voters: [0n, 1n] } },
    { why: "learner 0", fields: { voters: [1n], learners: [0n] } },
    { why: "a duplicate node", fields: { voters: [1n, 1n, 2n] } },
  ])("rejects $why and leaves the tracker empty", ({ fields }) => {
    const tracker = newTracker();
    expect(() => restore(tracker, 1n, confState(fields))).toThrow(ConfChangeError);
    expect(tracker.ids()).toEqual([]);
    expect(tracker.toConfState()).toEqual(confState({}));
  });

  test("throws unless the tracker is empty", () => {
    const tracker = newTracker();
    restore(tracker, 1n, confState({ voters: [1n] }));
    expect(() => restore(tracker, 1n, confState({ voters: [2n] }))).toThrow(ConfChangeError);
    expect(tracker.ids()).toEqual([1n]);
    tracker.clear();
    restore(tracker, 1n, confState({ voters: [2n] }));
    expect(tracker.ids()).toEqual([2n]);
  });
});
