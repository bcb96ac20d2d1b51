// Validates every step type against every kind of node and address, and tests why a target membership is refused.

import { expect, test } from "vitest";
import { newConfState } from "../../../../src/raft/core/messages.js";
import { bootstrapRecord } from "../../../../src/raft/runtime/bootstrap/initialize.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import { membershipOf } from "../../../../src/raft/runtime/membership/membership.js";
import {
  checkMembershipChange,
  encodeMembershipChange,
  type MembershipFacts,
  type MembershipStep,
  readNodeId,
} from "../../../../src/raft/runtime/membership/membership-change.js";
import { stepsTo, type TargetMember } from "../../../../src/raft/runtime/node-internals.js";
import { errorOf, Group } from "../../../support/node-harness.js";
import { progressOf } from "../../../support/progress.js";

const NODES = { voter: 2n, learner: 3n, stranger: 4n } as const;
const ADDRESSES = new Map([1n, 2n, 3n].map((id) => [id, `node-${id}:1`]));
const MEMBERSHIP = membershipOf(newConfState({ voters: [1n, 2n], learners: [3n] }), 7n, ADDRESSES);
const FACTS: MembershipFacts = {
  membership: MEMBERSHIP,
  lastIndex: 9n,
  progress: [],
  isActive: () => true,
  addressProblem: (address) => (address.includes(":") ? undefined : "has no port"),
  maxLagEntries: 0,
  force: true,
};

/** The reason for refusing each step, by kind of node. A kind that is not listed is accepted. */
const STEPS: Readonly<Record<MembershipStep["type"], Partial<Record<keyof typeof NODES, string>>>> = {
  addVoter: { voter: "is already a member", learner: "is already a member" },
  addLearner: { voter: "is already a member", learner: "is already a member" },
  promote: { voter: "is already a voter", stranger: "is not a learner" },
  demote: { learner: "is already a learner", stranger: "is not a member" },
  remove: { stranger: "is not a member" },
  updateAddress: { stranger: "is not a member" },
};
const ADDRESS_PROBLEMS = {
  "free:1": undefined,
  "node-1:1": "membershipRefused: .*belongs to node 1",
  nowhere: "invalidArgument: .*has no port",
  "": "invalidArgument: .*needs an address",
};

/** Returns the code and message of the error that `work` throws, if any. */
function refusalOf(work: () => unknown): string | undefined {
  try {
    work();
    return undefined;
  } catch (error) {
    if (error instanceof RaftNodeError) return `${error.code}: ${error.message}`;
    throw error;
  }
}

const keysOf = <K extends string>(table: Readonly<Record<K, unknown>>) => Object.keys(table) as K[];

test.each(keysOf(STEPS))("%s is validated against its node and its address", (type) => {
  for (const kind of keysOf(NODES)) {
    for (const address of keysOf(ADDRESS_PROBLEMS)) {
      const id = NODES[kind];
      const step: MembershipStep = type === "remove" ? { type, id } : { type, id, address };
      const misfit = STEPS[type][kind] && `membershipRefused: node ${id} ${STEPS[type][kind]}`;
      const problem = misfit ?? (type === "remove" ? undefined : ADDRESS_PROBLEMS[address]);
      expect(
        refusalOf(() => checkMembershipChange([step], FACTS)),
        `a ${kind} at "${address}"`,
      ).toEqual(problem && expect.stringMatching(problem));
    }
  }
});

const learnerAt = (id: bigint, address: string): MembershipStep => ({ type: "addLearner", id, address });

test.each<[string, readonly MembershipStep[], string]>([
  ["no step", [], "invalidArgument"],
  ["a duplicate node", [learnerAt(4n, "a:1"), learnerAt(4n, "b:1")], "invalidArgument"],
  ["a duplicate address", [learnerAt(4n, "a:1"), learnerAt(5n, "a:1")], "invalidArgument"],
  [
    "too many steps",
    Array.from({ length: 65 }, (_, at) => learnerAt(BigInt(at + 4), `a:${at}`)),
    "invalidArgument",
  ],
  ["no voter left", [1n, 2n].map((id) => ({ type: "demote", id })), "membershipRefused"],
])("the error code of a change with %s says whether it could ever succeed", (_, change, code) => {
  expect(() => checkMembershipChange(change, FACTS)).toThrow(expect.objectContaining({ code }));
});

test("address updates with at most one other step need no joint configuration", () => {
  const moves: MembershipStep[] = [1n, 2n].map((id) => ({
    type: "updateAddress",
    id,
    address: `new-${id}:1`,
  }));
  const changedBy = (change: readonly MembershipStep[]) =>
    encodeMembershipChange(change, MEMBERSHIP, new Uint8Array()).changes.map(({ nodeId }) => nodeId);
  expect(changedBy(moves)).toEqual([1n]);
  expect(changedBy([...moves, { type: "remove", id: 3n }])).toEqual([3n]);
});

test.each<[string, readonly TargetMember[], RegExp]>([
  ["a duplicate node", [{ id: 1n }, { id: 1n, learner: true }], /^invalidArgument: .*only once/],
  ["no voter", [{ id: 1n, learner: true }], /^invalidArgument: .*at least one voter/],
  [
    "a new node without an address",
    [{ id: 1n }, { id: 4n, learner: true }],
    /^invalidArgument: node 4 is new/,
  ],
  [
    "a new voter",
    [{ id: 1n }, { id: 4n, address: "free:1" }],
    /^membershipRefused: node 4 would become a voter/,
  ],
])("a target membership with %s is refused", async (_, target, refusal) => {
  expect(refusalOf(() => stepsTo(target, MEMBERSHIP, false))).toMatch(refusal);
  const group = await Group.led([1n]);
  const { code, message } = await errorOf(group.node(1n).internals.changeMembershipTo(target));
  expect(`${code}: ${message}`).toMatch(refusal);
  await group.stop();
});

test.each<[string, TargetMember, MembershipStep["type"] | undefined, string | undefined]>([
  ["a voter without an address", { id: 2n }, undefined, undefined],
  ["a voter with an empty address", { id: 2n, address: "" }, undefined, undefined],
  ["a voter at its address, spelled differently", { id: 2n, address: "NODE-2:01" }, undefined, undefined],
  ["a voter at a new address", { id: 2n, address: "free:1" }, "updateAddress", "free:1"],
  ["a voter as a learner at a new address", { id: 2n, address: "free:1", learner: true }, "demote", "free:1"],
  ["a learner as a voter", { id: 3n, address: "node-3:1" }, "promote", undefined],
  ["a learner as a voter at a new address", { id: 3n, address: "free:1" }, "promote", "free:1"],
  ["a non-member as a learner", { id: 4n, address: "free:1", learner: true }, "addLearner", "free:1"],
])("a target membership with %s takes the fewest steps, unforced", (_, member, type, address) => {
  const unchanged = [{ id: 1n }, { id: 2n }, { id: 3n, learner: true }].filter(({ id }) => id !== member.id);
  expect(stepsTo([...unchanged, member], MEMBERSHIP, false)).toEqual(
    type === undefined ? [] : [{ type, id: member.id, address }],
  );
});

test("a learner with an empty log is not promoted, however short the leader's log is", () => {
  const facts = {
    ...FACTS,
    force: false,
    maxLagEntries: 100,
    progress: [progressOf({ id: 2n, matched: 9n })],
  };
  expect(refusalOf(() => checkMembershipChange([{ type: "promote", id: 3n }], facts))).toMatch(
    /^membershipRefused: learner 3 has not caught up: it holds the log up to 0 of 9/,
  );
});

test("any target membership is refused during a joint configuration", () => {
  const joint = membershipOf(newConfState({ voters: [1n, 2n], votersOutgoing: [1n] }), 7n, ADDRESSES);
  expect(refusalOf(() => stepsTo([{ id: 1n }, { id: 2n }], joint, true))).toMatch(
    /another change is pending/,
  );
});

test("node IDs are limited to uint64 in every API", async () => {
  const largest = 2n ** 64n - 1n;
  expect(readNodeId(largest)).toBe(largest);
  const group = await Group.led([largest]);
  for (const id of [-1, 2 ** 53]) expect(refusalOf(() => readNodeId(id))).toMatch(/^invalidArgument/);
  for (const id of [-1n, 0n, largest + 1n]) {
    expect(refusalOf(() => readNodeId(id))).toMatch(/^invalidArgument/);
    expect(refusalOf(() => bootstrapRecord([{ id, address: "a:1" }]))).toMatch(/^invalidArgument/);
    expect((await errorOf(group.add(id))).code).toBe("invalidArgument");
  }
  await group.stop();
});

test.each([
  ["without an address", [{ id: 1n, address: "" }], /needs an address/],
  ["that do not include the node", [{ id: 2n, address: "b:1" }], /not among the voters/],
  [
    "that include the node as a learner",
    [
      { id: 1n, address: "a:1", learner: true },
      { id: 2n, address: "b:1" },
    ],
    /not among the voters/,
  ],
  [
    "that share an address in different spellings",
    [
      { id: 1n, address: "A:01" },
      { id: 2n, address: "a:1" },
    ],
    /have the same address/,
  ],
])("initialize() rejects members %s", async (_, members, message) => {
  const group = await Group.of([]);
  const { node } = await group.add(1n);
  expect(await errorOf(node.initialize(members))).toMatchObject({
    code: "invalidArgument",
    message: expect.stringMatching(message),
  });
  expect(node.status().lastIndex).toBe(0n);
  await group.stop();
});
