// What `doctor` says about the zones of a group's voters, and about an operation on all groups.

import { create } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { checkPlacement } from "../../../src/admin/diagnosis/check-placement.js";
import type { HostFacts } from "../../../src/admin/diagnosis/group-view.js";
import {
  GroupReportSchema,
  GroupState,
  ProcessDirectorySchema,
  ProcessReportSchema,
  ProcessState,
} from "../../../src/gen/raftnode/host_pb.js";

function expectFindings(facts: HostFacts, expected: readonly RegExp[]): void {
  const found = checkPlacement(facts).map(({ says, advice }) => `${says}: ${advice}`);
  expect(found).toEqual(expected.map((pattern) => expect.stringMatching(pattern)));
}

test.each<[string, readonly string[], readonly RegExp[]]>([
  ["accepts voters in three zones", ["a", "b", "c"], []],
  ["accepts voters in the only zone", ["a", "a", "a"], []],
  ["advises another zone if a majority shares one", ["a", "a", "b"], [/zone a, .* in another zone/]],
  ["advises to rebalance if a zone is unused", ["a", "a", "b", "c"], [/zone a, .*member rebalance/]],
])("doctor %s", (_, zones, expected) => {
  const state = ProcessState.ACTIVE;
  const entries = zones.map((zone, at) => ({ id: BigInt(at + 1), address: `h:${at + 1}`, zone, state }));
  const members = entries.slice(0, 3).map(({ id, address }) => ({ id, address }));
  const voters = members.map(({ id }) => id);
  const groups = [create(GroupReportSchema, { id: 1n, processId: 1n, leaderId: 1n, members, voters })];
  expectFindings({ processes: [], groups, directory: create(ProcessDirectorySchema, { entries }) }, expected);
});

test.each<[string, boolean, number, readonly RegExp[]]>([
  ["reports an operation that is in progress", false, 2, [/is in progress, and has changed 2 of 5 groups/]],
  ["advises to repeat an operation that has stopped", true, 2, [/stopped after 2 of 5 .* member drain 3/]],
  ["does not report an operation that is complete", true, 5, []],
])("doctor %s", (_, ended, changed, expected) => {
  const operation = { command: "member drain 3", ended, changed, total: 5 };
  const processes = [create(ProcessReportSchema, { id: 1n, metrics: { id: 1n } })];
  const directory = create(ProcessDirectorySchema, { operation });
  expectFindings({ processes, groups: [], directory }, expected);
});

test.each([
  [{}, /^it is drained/],
  [{ running: 2 }, /still has replicas of 2 groups/],
  [{ opening: 2 }, /still has replicas of 2 groups/],
  [{ failed: 2 }, /still has replicas of 2 groups/],
])("doctor calls a node drained only if it has no replicas: %j", (groups, expected) => {
  const processes = [create(ProcessReportSchema, { id: 1n, metrics: { id: 1n }, groups })];
  const directory = create(ProcessDirectorySchema, { entries: [{ id: 1n, state: ProcessState.DRAINING }] });
  expectFindings({ processes, groups: [], directory }, [expected]);
});

test.each([
  ["reports a learner that runs without data", GroupState.RUNNING, [/node 2 .* has received no data/]],
  [
    "says that a learner is opening instead of calling it empty",
    GroupState.OPENING,
    [/node 2 .* still opening/],
  ],
])("doctor %s", (_, state, expected) => {
  const members = [{ id: 1n }, { id: 2n, learner: true }];
  const groups = [
    create(GroupReportSchema, { id: 1n, processId: 1n, leaderId: 1n, commit: 5n, members, learners: [2n] }),
    create(GroupReportSchema, { id: 1n, processId: 2n, state }),
  ];
  expectFindings({ processes: [], groups }, expected);
});
