// `member set` repeats its change while a learner is behind, unless that would undo another change.

import { expect, test } from "vitest";
import { awaitingLearners } from "../../../src/cli/groups/change-members.js";
import { NO_LEADER, toConnectError } from "../../../src/protocol/connect-errors.js";
import { refused } from "../../../src/raft/runtime/membership/membership-change.js";

test.each([
  { othersChanges: 0n, outcome: "fulfilled" },
  { othersChanges: 1n, outcome: "rejected" },
])(
  "a change that waits is $outcome after $othersChanges changes by others",
  async ({ othersChanges, outcome }) => {
    const behind = refused("learner 3 has not caught up", { condition: "learnerBehind" });
    const refusals = [toConnectError(behind, "write", NO_LEADER)];
    const indexes = [5n, 5n + othersChanges];
    const members = async () => ({
      members: [],
      joint: false,
      clusterId: "test",
      index: indexes.shift() ?? 0n,
    });
    const change = async () => {
      const refusal = refusals.shift();
      if (refusal !== undefined) throw refusal;
    };
    const [result] = await Promise.allSettled([
      awaitingLearners({ members }, { deadlineMs: 60_000 }, change),
    ]);
    expect(result.status).toBe(outcome);
  },
);
