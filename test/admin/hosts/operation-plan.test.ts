// The plan of an operation for one group, including after an interrupted operation.

import { create } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { clusterStateOf } from "../../../src/admin/hosts/cluster-state.js";
import type { HostOperation } from "../../../src/admin/hosts/operation.js";
import { planOperation } from "../../../src/admin/hosts/operation-plan.js";
import {
  type GroupReport,
  GroupReportSchema,
  GroupState,
  ProcessDirectorySchema,
  ProcessReportSchema,
  ProcessState,
} from "../../../src/gen/raftnode/host_pb.js";

interface Situation {
  readonly group?: bigint;
  readonly leaderId?: bigint;
  /** Node 3's report on the group. */
  readonly third?: Partial<Pick<GroupReport, "state" | "damaged" | "voters" | "bootstrapId" | "commit">>;
  /** The source and the target of a move that an earlier operation has recorded. */
  readonly recorded?: readonly [bigint, bigint];
  readonly down?: bigint;
  readonly nodes?: readonly bigint[];
}

/** Plans for one group that node 1 leads. @param members voters, then learners: `1,2,3|4` */
function planned(operation: HostOperation<bigint>, members: string, situation: Situation = {}): string {
  const { group = 7n, leaderId = 1n, third, recorded, down, nodes = [1n, 2n, 3n, 4n, 5n] } = situation;
  const [voters = [], learners = []] = members
    .split("|")
    .map((ids) => ids.split(",").filter(Boolean).map(BigInt));
  const first = create(GroupReportSchema, {
    id: group,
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
  const leaving = operation.type === "remove" || operation.type === "replace" ? operation.id : 0n;
  const state = clusterStateOf({
    processes: nodes.map((id) =>
      create(ProcessReportSchema, { id, address: `h${id}:1`, ...(id !== down && { metrics: {} }) }),
    ),
    groups: [first, ...(third ? [create(GroupReportSchema, { id: group, processId: 3n, ...third })] : [])],
    directory: create(ProcessDirectorySchema, {
      entries: nodes.map((id) => ({
        id,
        state: id === leaving ? ProcessState.DRAINING : ProcessState.ACTIVE,
      })),
      operation: { moves: recorded ? [{ group, from: recorded[0], to: recorded[1] }] : [] },
    }),
  });
  const { changes, problems } = planOperation(operation, state);
  return [...changes.map(({ action }) => action), ...problems.map(({ problem }) => problem)].join();
}

test.each<[string, Situation, RegExp]>([
  ["1,2,3|", {}, /^replace voter 3 with node 4$/],
  ["1,2,3|4", {}, /^replace voter 3 with node 4$/],
  ["1,2,3,4|", { recorded: [3n, 4n] }, /^replace voter 3 with node 4$/],
  ["1,2|4", { recorded: [3n, 4n] }, /^replace voter 3 with node 4$/],
  ["1,2,5|3", {}, /^replace learner 3/],
  ["1,3,4|", {}, /^replace voter 3 with node 2$/],
  ["1,2,4|", { recorded: [3n, 4n] }, /^$/],
  ["1,2,5|4", {}, /^$/],
  ["1,2,3|", { leaderId: 0n }, /^there is no leader/],
])("plans replacing node 3 with node 4 in a group of %s (case %#)", (members, situation, expected) => {
  expect(planned({ type: "replace", id: 3n, newId: 4n, address: "h4:1" }, members, situation)).toMatch(
    expected,
  );
});

const DAMAGED = { state: GroupState.FAILED, damaged: true };

test.each<[string, string, Situation, RegExp]>([
  ["a damaged voter", "1,2,3|", { third: DAMAGED }, /^remove voter 3, then make node 3 a voter$/],
  ["a damaged learner", "1,2,5|3", { third: DAMAGED }, /make node 3 a learner$/],
  ["a voter that it has already removed", "1,2|", { recorded: [0n, 3n] }, /^make node 3 a voter$/],
  ["a voter that it has not promoted yet", "1,2|3", { recorded: [0n, 3n] }, /^make node 3 a voter$/],
  [
    "a damaged replica that another node has replaced",
    "1,2,5|",
    { third: DAMAGED },
    /^delete the data [^,]+$/,
  ],
  [
    "a replica that has failed for another reason",
    "1,2,3|",
    { third: { state: GroupState.FAILED } },
    /not damaged/,
  ],
  ["a healthy replica", "1,2,3|", { third: { state: GroupState.RUNNING } }, /^$/],
  ["a replica that may not be open yet", "1,2,3|", {}, /^$/],
])("rebuilding node 3 handles %s", (_, members, situation, expected) => {
  expect(planned({ type: "rebuild", id: 3n }, members, situation)).toMatch(expected);
});

const STALE = { state: GroupState.RUNNING, voters: [1n, 2n, 3n] };

test.each<[string, string, Situation, string]>([
  ["finishes a move that has begun", "1,2,3|4", { recorded: [3n, 4n] }, "replace voter 3 with node 4"],
  ["drops a move that has not begun", "1,2,3|", { recorded: [3n, 4n] }, ""],
  ["keeps a learner that the operator has added", "1,2,3|4", {}, ""],
  [
    "deletes a replica that missed its removal",
    "1,2,4|",
    { third: STALE },
    "delete the data of the removed replica on node 3",
  ],
  ["keeps a replica with a different bootstrap id", "1,2,4|", { third: { ...STALE, bootstrapId: 9n } }, ""],
  ["keeps a replica that waits to be added", "1,2,4|", { third: { state: GroupState.RUNNING } }, ""],
])("rebalancing %s", (_, members, situation, expected) => {
  expect(planned({ type: "rebalance" }, members, situation)).toBe(expected);
});

const SEPARATE = { state: GroupState.RUNNING, voters: [3n], bootstrapId: 9n, commit: 5n };
const DRAIN_3: HostOperation<bigint> = { type: "drain", id: 3n };

test.each<[string, HostOperation<bigint>, string, Situation]>([
  ["a drain of that node", DRAIN_3, "1,2,4|", {}],
  ["a drain of that node, which was added as a learner", DRAIN_3, "1,2,4|3", {}],
  ["a move to that node", { type: "replace", id: 4n, newId: 3n, address: "h3:1" }, "1,2,4|", {}],
  ["the rest of such a move", { type: "rebalance" }, "1,2,4|3", { recorded: [4n, 3n] }],
])("a separate group with the same id on node 3 prevents %s", (_, operation, members, situation) => {
  expect(planned(operation, members, { ...situation, third: SEPARATE })).toMatch(
    /^node 3 has a separate group with this id[^,]*$/,
  );
});

test("a separate group with the same id prevents neither the removal of its node nor other moves", () => {
  const third = SEPARATE;
  expect(planned({ type: "remove", id: 3n }, "1,2,4|3", { third })).toMatch(/^(remove|replace) learner 3/);
  expect(planned({ type: "replace", id: 4n, newId: 5n, address: "h5:1" }, "1,2,4|", { third })).toBe(
    "replace voter 4 with node 5",
  );
});

test("removing the lost target of an interrupted move leaves the group with three voters", () => {
  const remove = (members: string): string =>
    planned({ type: "remove", id: 4n }, members, { recorded: [3n, 4n], down: 4n });
  expect(remove("1,2,3|4")).toBe("remove learner 4");
  expect(remove("1,2,3,4|")).toBe("remove voter 4");
  expect(remove("1,2|4")).toBe("replace voter 4 with node 3");
});

test("a group loses a replica only with shrink, and rebalancing needs every active node", () => {
  const three = { nodes: [1n, 2n, 3n] };
  expect(() => planned({ type: "remove", id: 3n }, "1,2,3|", three)).toThrow("member remove 3 --shrink");
  expect(planned({ type: "remove", id: 3n, shrink: true }, "1,2,3|", three)).toBe("remove voter 3");
  expect(() => planned({ type: "rebalance" }, "1,2,3|", { down: 5n })).toThrow("node 5 does not respond");
});

const REMOVE_3: HostOperation<bigint> = { type: "remove", id: 3n };
const FOUR = [1n, 2n, 3n, 4n];
const LEFT = { state: GroupState.REMOVED };
const EMPTY = { state: GroupState.RUNNING };

test.each<[string, HostOperation<bigint>, string, Situation, string]>([
  ["group 0 prefers its learner", REMOVE_3, "1,2,3|5", { group: 0n }, "replace voter 3 with node 5"],
  ["a learner of group 0 needs no successor", REMOVE_3, "1,2,4|3", { group: 0n }, "remove learner 3"],
  [
    "group 0 avoids a node that has left it",
    { type: "remove", id: 2n },
    "1,2,5|",
    { group: 0n, third: LEFT },
    "replace voter 2 with node 4",
  ],
  [
    "group 0 does not promote a learner that had left it",
    { type: "remove", id: 2n },
    "1,2,5|3",
    { group: 0n, third: LEFT },
    "replace voter 2 with node 4",
  ],
  [
    "a learner that had left group 0 can be removed",
    REMOVE_3,
    "1,2,4|3",
    { group: 0n, third: LEFT },
    "remove learner 3",
  ],
  [
    "a move to a node that had left group 0 is undone",
    { type: "rebalance" },
    "1,2|3",
    { group: 0n, third: LEFT, recorded: [0n, 3n] },
    "remove learner 3",
  ],
  [
    "a move to a node that had left group 0 does not begin again",
    { type: "rebalance" },
    "1,2|",
    { group: 0n, third: LEFT, recorded: [0n, 3n] },
    "",
  ],
  ["another group keeps its learner if it can", REMOVE_3, "1,2,3|4", {}, "replace voter 3 with node 5"],
  ["a learner votes if no node is free", REMOVE_3, "1,2,3|4", { nodes: FOUR }, "replace voter 3 with node 4"],
  [
    "learners make up for missing voters",
    { type: "rebalance", replicas: 3 },
    "1|2,3",
    { nodes: [1n, 2n, 3n] },
    "make node 2 a voter, then make node 3 a voter",
  ],
  [
    "a move that was undone leaves nothing",
    REMOVE_3,
    "1,2,4|",
    { third: EMPTY },
    "delete the empty replica on node 3",
  ],
  [
    "a deleted group leaves nothing",
    REMOVE_3,
    "|",
    { leaderId: 0n, third: EMPTY },
    "delete the empty replica on node 3",
  ],
  [
    "an empty replica may belong to a group on a silent node",
    REMOVE_3,
    "|",
    { leaderId: 0n, third: EMPTY, down: 5n },
    "there is no leader",
  ],
])("%s", (_, operation, members, situation, expected) => {
  expect(planned(operation, members, situation)).toBe(expected);
});

test.each<[string, HostOperation<bigint>, string, Situation, RegExp]>([
  [
    "shrink group 0 without --shrink",
    REMOVE_3,
    "1,2,3|",
    { group: 0n, nodes: [1n, 2n, 3n] },
    /remove 3 --shrink/,
  ],
  [
    "drop the last voter",
    { type: "remove", id: 1n, shrink: true },
    "1|",
    { nodes: [1n] },
    /repeat this command$/,
  ],
  [
    "promise more voters than there are nodes",
    { type: "rebalance", replicas: 3 },
    "1,2|",
    { nodes: [1n, 2n] },
    /more voters/,
  ],
])("no plan may %s", (_, operation, members, situation, refusal) => {
  expect(() => planned(operation, members, situation)).toThrow(refusal);
});
