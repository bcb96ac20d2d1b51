// Tests that errors and reports are understood from their data, and from the messages that version 0.2.0 sends instead.

import { create } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { checkFailures } from "../../src/admin/diagnosis/check-recovery.js";
import { viewsOf } from "../../src/admin/diagnosis/group-view.js";
import { cannotServe } from "../../src/admin/diagnosis/impairment.js";
import { GroupReportSchema, GroupState } from "../../src/gen/service_pb.js";
import {
  factsOfResponse,
  fromConnectError,
  NO_LEADER,
  toConnectError,
} from "../../src/protocol/connect-errors.js";
import { type ErrorFacts, factsOf, withFacts } from "../../src/raft/runtime/error-facts.js";
import { RaftNodeError } from "../../src/raft/runtime/errors.js";

test.each<[string, ErrorFacts | undefined]>([
  ["another change is pending: joint consensus is in progress", { condition: "changePending" }],
  [
    "another change is pending, or this one does not fit a joint configuration; retry when it has completed",
    { condition: "changePending" },
  ],
  [
    "learner 4 has not caught up: it holds the log up to 0 of 9; wait, or force it",
    { condition: "learnerBehind" },
  ],
  [
    "only 1 of the 2 voters after the change respond, and 2 are needed; start the others first, add new ones as learners, or force it",
    { condition: "votersUnreachable" },
  ],
  ["address h:2 belongs to node 2", { condition: "addressTaken", ownerId: 2n }],
  [
    "no leader accepted the call within 300 ms: no leader is known",
    { condition: "retriesExhausted", lastFailure: "no leader is known" },
  ],
  [
    "the leader did not accept the call within 300 ms: the state is being migrated",
    { condition: "retriesExhausted", lastFailure: "the state is being migrated" },
  ],
  ["permissions were changed during the call: retry the call", { condition: "permissionsChanged" }],
  ["the new leader has not caught up yet: retry", undefined],
])("a caller learns the same from data as from the message %j", (message, facts) => {
  const older = new RaftNodeError("membershipRefused", message);
  const newer = withFacts(new RaftNodeError("membershipRefused", "reworded"), facts);
  for (const error of [older, newer]) {
    const response = toConnectError(error, "write", NO_LEADER);
    expect(factsOfResponse(new Error("wrapped", { cause: response }))).toEqual(facts);
    expect(factsOf(fromConnectError(response))).toEqual(facts);
  }
});

test.each([
  [
    "poisonEntry",
    "restart the node to try again, with more memory, a larger stack or a corrected program; or stop the client that sent the command, and give up its write with `placement-center skip-entry 9 --group 7`",
  ],
  [
    "appliedEntry",
    "the node has applied it before, so its write may have been acknowledged: restart it with the release that it had then, or with more memory or a larger stack",
  ],
  [
    "entryOfEarlierVersion",
    "an earlier version of raft-node may have acknowledged or failed this command: unless the node can fetch a leader's state, find out which before you apply or skip it (docs/reference/older-versions.md, A stack overflow in an old log)",
  ],
])("doctor gives the remedy %s that a waiting node names", (remedy, advice) => {
  const problem = "the node has died repeatedly while it applied entry 9 (put), and waits in front of it";
  const older = { impairment: `${problem}: ${advice}` };
  const newer = { impairment: "reworded", impairmentDetail: { problem, remedy } };
  for (const fields of [older, newer]) {
    const report = create(GroupReportSchema, { heldIndex: 9n, ...fields });
    expect(cannotServe("node 1", "it", 7n, report)).toMatchObject({
      says: `it cannot serve: ${problem}`,
      remedy: { name: remedy },
    });
  }
});

test.each([
  [
    {
      problem:
        "log: it is cut; if the node still runs other groups, run `placement-center member rebuild ID`; otherwise move the folder away, and never start the node from an older copy: start a new node (--join) with an id that was never used and an empty data folder, then run `placement-center member replace ID --with NEW-ID=HOST:PORT`",
    },
    "log: it is cut",
  ],
  [
    { problem: "reworded", problemDetail: { problem: "log: it is cut", remedy: "damagedFolder" } },
    "log: it is cut",
  ],
  [
    {
      problem: "log: it is locked; wait",
      problemDetail: { problem: "log: it is locked", remedy: "storageFault" },
    },
    "log: it is locked; wait",
  ],
])("doctor omits only the general advice of a failed replica (%#)", (fields, why) => {
  const report = create(GroupReportSchema, { id: 7n, processId: 1n, state: GroupState.FAILED, ...fields });
  expect(checkFailures(viewsOf([report]))).toMatchObject([{ says: `failed on node 1: ${why}` }]);
});
