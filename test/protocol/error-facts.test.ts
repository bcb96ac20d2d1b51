// Tests that errors and reports are understood from their data, whatever their wording.

import { create } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { checkFailures } from "../../src/admin/diagnosis/check-recovery.js";
import { viewsOf } from "../../src/admin/diagnosis/group-view.js";
import { cannotServe } from "../../src/admin/diagnosis/impairment.js";
import { GroupReportSchema, GroupState } from "../../src/gen/raftnode/host_pb.js";
import {
  factsOfResponse,
  fromConnectError,
  NO_LEADER,
  toConnectError,
} from "../../src/protocol/connect-errors.js";
import { type ErrorFacts, factsOf, withFacts } from "../../src/raft/runtime/error-facts.js";
import { RaftNodeError } from "../../src/raft/runtime/errors.js";

test.each<ErrorFacts | undefined>([
  { condition: "changePending" },
  { condition: "addressTaken", ownerId: 2n },
  { condition: "retriesExhausted", lastFailure: "no leader is known" },
  undefined,
])("a caller learns the facts %o from a response", (facts) => {
  const error = withFacts(new RaftNodeError("membershipRefused", "reworded"), facts);
  const response = toConnectError(error, "write", NO_LEADER);
  expect(factsOfResponse(new Error("wrapped", { cause: response }))).toEqual(facts);
  expect(factsOf(fromConnectError(response))).toEqual(facts);
});

test.each(["poisonEntry", "appliedEntry", "entryOfEarlierVersion"])(
  "doctor gives the remedy %s that a waiting node names",
  (remedy) => {
    const problem = "the node has died repeatedly while it applied entry 9 (put), and waits in front of it";
    const fields = { impairment: "reworded", impairmentDetail: { problem, remedy } };
    const report = create(GroupReportSchema, { heldIndex: 9n, ...fields });
    expect(cannotServe("node 1", "it", 7n, report)).toMatchObject({
      says: `it cannot serve: ${problem}`,
      remedy: { name: remedy },
    });
  },
);

test.each([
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
