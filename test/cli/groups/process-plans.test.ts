// What is planned for each group when a whole process is replaced or rebuilt.

import { create } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import type { GroupPlan } from "../../../src/cli/groups/each-group.js";
import { planRebuild, planReplacement } from "../../../src/cli/groups/process-plans.js";
import type { HostFacts } from "../../../src/diagnosis/check-groups.js";
import { GroupReportSchema, GroupState, ProcessReportSchema } from "../../../src/gen/service_pb.js";

type Replica = { readonly state: GroupState; readonly damaged?: boolean };

/** One group, as node 1 reports it. @param members voters, then learners: `1,2,3|4` */
function hostWith(
  members: string,
  { leaderId = 1n, third }: { leaderId?: bigint; third?: Replica } = {},
): HostFacts {
  const [voters = [], learners = []] = members
    .split("|")
    .map((ids) => ids.split(",").filter(Boolean).map(BigInt));
  const first = create(GroupReportSchema, {
    id: 7n,
    processId: 1n,
    state: GroupState.RUNNING,
    leaderId,
    voters,
    learners,
    members: [...voters, ...learners].map((id) => ({
      id,
      address: `h${id}:1`,
      learner: learners.includes(id),
    })),
  });
  return {
    processes: [1n, 3n].map((id) => create(ProcessReportSchema, { id, address: `h${id}:1`, metrics: {} })),
    groups:
      third === undefined ? [first] : [first, create(GroupReportSchema, { id: 7n, processId: 3n, ...third })],
  };
}

const wordsOf = (plan: GroupPlan): string =>
  plan.map((each) => ("action" in each ? each.action : each.problem)).join();
const replace = (host: HostFacts): string =>
  wordsOf(planReplacement(host, { oldId: 3n, newId: 4n, address: "h4:1", waitMs: 0 }));

test.each([
  ["1,2,3|", /^replace voter 3/],
  ["1,2,3|4", /^replace voter 3/],
  ["1,2,3,4|", /^replace voter 3/],
  ["1,2|4", /^promote node 4/],
  ["1,2,5|3", /^replace learner 3/],
  ["1,3,4|", /^node 4 is already a voter/],
  ["1,2,4|", /^$/],
  ["1,2,5|4", /^$/],
])("replacing node 3 with node 4 in a group of %s plans %s", (members, expected) => {
  expect(replace(hostWith(members))).toMatch(expected);
});

test("a replacement reports a group without a leader, and a node that is in no group", () => {
  expect(replace(hostWith("1,2,3|", { leaderId: 0n }))).toBe("there is no leader");
  expect(() => replace(hostWith("1,2,5|"))).toThrow("node 3 is not a member of any group");
});

const DAMAGED = { state: GroupState.FAILED, damaged: true };

test.each<[string, string, Replica | undefined, RegExp]>([
  ["a damaged voter", "1,2,3|", DAMAGED, /again as a voter$/],
  ["a damaged learner", "1,2,5|3", DAMAGED, /again as a learner$/],
  ["a damaged voter that it has already removed", "1,2|", DAMAGED, /again as a voter$/],
  ["a damaged replica that another node has replaced", "1,2,5|", DAMAGED, /^$/],
  ["a replica that has failed for another reason", "1,2,3|", { state: GroupState.FAILED }, /not damaged/],
  ["a healthy replica", "1,2,3|", { state: GroupState.RUNNING }, /^$/],
  ["a replica that may not be open yet", "1,2,3|", undefined, /^$/],
])("rebuilding node 3 handles %s", (_, members, third, expected) => {
  expect(wordsOf(planRebuild(hostWith(members, third && { third }), 3n, 0, false))).toMatch(expected);
});
