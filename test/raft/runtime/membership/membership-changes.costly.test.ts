// Compares membership changes with a model: a plain map of members with their roles and addresses.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import {
  ConfChangeTransition,
  ConfChangeType,
  ConfChangeV2Schema,
  MessageType,
} from "../../../../src/gen/eraftpb_pb.js";
import { MembershipContextSchema } from "../../../../src/gen/records/raft_pb.js";
import { MemoryStorage } from "../../../../src/raft/core/log/memory-storage.js";
import { newConfState } from "../../../../src/raft/core/messages.js";
import { RawNode } from "../../../../src/raft/core/raw-node.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import {
  addressMap,
  isJoint,
  type Membership,
  membershipOf,
} from "../../../../src/raft/runtime/membership/membership.js";
import {
  checkMembershipChange,
  encodeMembershipChange,
  type MembershipChange,
  type MembershipStep,
} from "../../../../src/raft/runtime/membership/membership-change.js";
import type { TargetMember } from "../../../../src/raft/runtime/node-internals.js";
import type { RaftNode } from "../../../../src/raft/runtime/raft-node.js";
import { leaveJoint } from "../../../support/conf-changes.js";
import {
  addressOf,
  ELECTION_MS,
  errorOf,
  Group,
  type Station,
  TICK_MS,
} from "../../../support/node-harness.js";
import { progressOf } from "../../../support/progress.js";
import { propertyRuns } from "../../../support/property.js";

interface Member {
  readonly isVoter: boolean;
  readonly address: string;
}
type Members = ReadonlyMap<NodeId, Member>;

const isValid: Readonly<Record<MembershipStep["type"], (member: Member | undefined) => boolean>> = {
  addVoter: (member) => member === undefined,
  addLearner: (member) => member === undefined,
  promote: (member) => member?.isVoter === false,
  demote: (member) => member?.isVoter === true,
  remove: (member) => member !== undefined,
  updateAddress: (member) => member !== undefined,
};

/** Applies a change to the model. Returns undefined if the change is invalid. */
function after(change: MembershipChange, members: Members): Members | undefined {
  const next = new Map(members);
  for (const step of change) {
    const member = members.get(step.id);
    if (!isValid[step.type](member)) return undefined;
    if (step.type === "remove") next.delete(step.id);
    else {
      const becomesVoter = step.type === "addVoter" || step.type === "promote";
      const isVoter = step.type === "updateAddress" ? member?.isVoter === true : becomesVoter;
      next.set(step.id, { isVoter, address: step.address ?? member?.address ?? "" });
    }
  }
  const addresses = [...next.values()].map(({ address }) => address);
  return new Set(addresses).size === next.size && votersOf(next).length > 0 ? next : undefined;
}

function votersOf(members: Members): readonly NodeId[] {
  return [...members].filter(([, { isVoter }]) => isVoter).map(([id]) => id);
}

function membershipFrom(members: Members): Membership {
  const voters = [...votersOf(members)];
  const learners = [...members.keys()].filter((id) => !voters.includes(id));
  const addresses = new Map([...members].map(([id, { address }]) => [id, address]));
  return membershipOf(newConfState({ voters, learners }), 7n, addresses);
}

/** Formats the members for test output, as in `1 voter at a`. */
function listOf(members: Members | Membership | undefined): readonly string[] | undefined {
  if (members === undefined) return undefined;
  const { voters, learners, addresses } = "voters" in members ? members : membershipFrom(members);
  return [
    ...voters.map((id) => `${id} voter at ${addresses.get(id)}`),
    ...learners.map((id) => `${id} learner at ${addresses.get(id)}`),
  ];
}

const ids = fc.constantFrom<NodeId[]>(1n, 2n, 3n, 4n, 5n);
const addresses = fc.constantFrom("a", "b", "c", "d", "e");
const anyMembers = fc
  .uniqueArray(fc.record({ id: ids, isVoter: fc.boolean(), address: addresses }), {
    selector: ({ id }) => id,
    minLength: 1,
  })
  .map((list) => new Map(list.map(({ id, ...member }) => [id, member])))
  .filter((members) => after([], members) !== undefined);
/** Generates mostly steps that are valid on their own, so that conflicts between steps are found too. */
function stepFor(id: NodeId, member: Member | undefined): fc.Arbitrary<MembershipStep> {
  const change = member?.isVoter === true ? ("demote" as const) : ("promote" as const);
  const address = fc.option(addresses, { nil: undefined, freq: 1 });
  const remove = {
    weight: 1,
    arbitrary: fc.record({ type: fc.constant("remove" as const), id: fc.constant(id) }),
  };
  const add = fc.record({
    type: fc.constantFrom("addVoter" as const, "addLearner" as const),
    id: fc.constant(id),
    address: addresses,
  });
  const move = fc.record({
    type: fc.constant("updateAddress" as const),
    id: fc.constant(id),
    address: addresses,
  });
  const turn = fc.record({ type: fc.constant(change), id: fc.constant(id), address });
  const isMember = member !== undefined;
  return fc.oneof(
    { weight: isMember ? 1 : 20, arbitrary: add },
    { weight: isMember ? 10 : 1, arbitrary: move },
    { weight: isMember ? 10 : 1, arbitrary: turn },
    { ...remove, weight: isMember ? 5 : 1 },
  );
}

const anyChange = anyMembers.chain((members) =>
  fc.record({
    members: fc.constant(members),
    change: fc.uniqueArray(
      ids.chain((id) => stepFor(id, members.get(id))),
      { selector: ({ id }) => id, minLength: 1, maxLength: 4 },
    ),
  }),
);

/** Returns the membership that results when the core applies the change, including addresses. */
function appliedByCore(change: MembershipChange, before: Membership): Membership {
  const storage = MemoryStorage.withConfState({
    voters: [...before.voters],
    learners: [...before.learners],
  });
  const core = new RawNode({ id: 1n, randomInt: (min) => min, applied: 1n }, storage);
  const encoded = encodeMembershipChange(change, before, new Uint8Array(16));
  const { addresses } = fromBinary(MembershipContextSchema, encoded.context);
  const known = new Map([...before.addresses, ...addressMap(addresses)]);
  const first = membershipOf(core.applyConfChange(encoded), 8n, known);
  return isJoint(first) ? membershipOf(core.applyConfChange(leaveJoint()), 9n, known) : first;
}

test("an invalid or unsafe change is refused, and any other matches the model", async () => {
  const maxLagEntries = 5;
  const lastIndex = 100n;
  const facts = fc.record({
    active: fc.subarray<NodeId>([1n, 2n, 3n, 4n, 5n]),
    matched: fc.constantFrom(0n, 94n, 95n, 100n),
    force: fc.boolean(),
    invalidAddress: fc.constantFrom("unused", "unused", "a", "e"),
  });
  await fc.assert(
    fc.property(anyChange, facts, ({ members, change }, { active, matched, force, invalidAddress }) => {
      const membership = membershipFrom(members);
      const expected = after(change, members);
      const voters = expected === undefined ? [] : votersOf(expected);
      const changesVotes = change.some(({ type }) => type !== "updateAddress" && type !== "addLearner");
      const lags = change.some(({ type }) => type === "promote") && matched < 95n;
      const isStuck = changesVotes && 2 * voters.filter((id) => active.includes(id)).length <= voters.length;
      const isDangerous = !force && (lags || isStuck);
      const progress = [1n, 2n, 3n, 4n, 5n].map((id) => progressOf({ id, matched }));
      const isActive = (id: NodeId) => active.includes(id);
      // An unchanged address is not validated again.
      const isMisaddressed = change.some(
        (step) =>
          "address" in step &&
          step.address === invalidAddress &&
          members.get(step.id)?.address !== invalidAddress,
      );
      const addressProblem = (address: string) =>
        address === invalidAddress ? `${address} is nowhere` : undefined;
      const given = { membership, lastIndex, progress, isActive, addressProblem, maxLagEntries, force };
      const check = () => checkMembershipChange(change, given);
      if (expected === undefined || isDangerous || isMisaddressed) expect(check).toThrow(RaftNodeError);
      else {
        check();
        expect(listOf(appliedByCore(change, membership))).toEqual(listOf(expected));
      }
    }),
    propertyRuns(300),
  );
});

test.each<[string, MembershipChange, string | undefined]>([
  ["a new member takes it", [{ type: "addLearner", id: 3n, address: "host:7001" }], "belongs to node 1"],
  ["another member takes it", [{ type: "updateAddress", id: 2n, address: "HOST:7001" }], "belongs to node 1"],
  ["its owner respells it", [{ type: "updateAddress", id: 1n, address: "host:7001" }], undefined],
  [
    "another member takes it while its owner respells it",
    [
      { type: "updateAddress", id: 2n, address: "Host:007001" },
      { type: "updateAddress", id: 1n, address: "host:7001" },
    ],
    "belongs to node 1",
  ],
  [
    "another member takes it while its owner leaves",
    [
      { type: "remove", id: 1n },
      { type: "updateAddress", id: 2n, address: "host:7001" },
    ],
    undefined,
  ],
  [
    "two new members share it",
    [
      { type: "addLearner", id: 3n, address: "[::A]:1" },
      { type: "addLearner", id: 4n, address: "[::a]:01" },
    ],
    "have the same address",
  ],
])("a respelled address counts as the same address: %s", (_, change, problem) => {
  const addresses = new Map([
    [1n, "Host:07001"],
    [2n, "host:70010"],
  ]);
  const membership = membershipOf(newConfState({ voters: [1n, 2n] }), 7n, addresses);
  const known = { membership, lastIndex: 1n, progress: [], isActive: () => true };
  const check = () =>
    checkMembershipChange(change, {
      ...known,
      addressProblem: () => undefined,
      maxLagEntries: 0,
      force: true,
    });
  if (problem === undefined) expect(check).not.toThrow();
  else expect(check).toThrow(problem);
});

test("a change has at most 64 steps", () => {
  const membership = membershipOf(newConfState({ voters: [1n] }), 7n, new Map([[1n, "a"]]));
  const facts = {
    membership,
    lastIndex: 1n,
    progress: [],
    isActive: () => true,
    addressProblem: () => undefined,
    maxLagEntries: 0,
    force: true,
  };
  const check = (count: number) => () =>
    checkMembershipChange(
      Array.from({ length: count }, (_, at) => ({
        type: "addLearner",
        id: BigInt(at + 2),
        address: `n${at}`,
      })),
      facts,
    );
  expect(check(64)).not.toThrow();
  expect(check(65)).toThrow("a membership change may have at most 64 steps");
});

test("members learn of every change, and removed nodes are notified and refused", async () => {
  await fc.assert(
    fc.property(fc.array(anyMembers, { minLength: 3, maxLength: 3 }), async (targets) => {
      const group = await Group.led([1n, 2n, 3n]);
      const removed = new Set<NodeId>();
      const watch = ({ id, node }: Station) =>
        node.on("membership", (event) => event.removed && removed.add(id));
      for (const id of [4n, 5n]) await group.add(id);
      group.stations.forEach(watch);
      // The ID of a removed node is never reused: a new node takes its place.
      const retired = new Set<NodeId>();
      const unused = (id: NodeId): NodeId => (retired.has(id) ? unused(id + 10n) : id);
      for (const places of targets) {
        for (const id of removed) {
          retired.add(id);
          watch(await group.add(unused(id)));
        }
        removed.clear();
        const target = new Map([...places].map(([id, member]) => [unused(id), member]));
        const leader = await group.elect();
        const before = group.membersOf(leader).map(({ id }) => id);
        const change = leader.node.internals.changeMembershipTo(targetOf(target), {
          force: true,
          deadlineMs: 60_000,
        });
        await group.settled(change);
        expect(listOf(await change)).toEqual(listOf(target));
        await group.clock.advance(3 * ELECTION_MS);
        const next = await group.elect();
        const gone = before.filter((id) => !target.has(id));
        expect(removed).toEqual(new Set(gone));
        for (const id of gone) {
          expect(group.node(id).isMember).toBe(false);
          // A leader that joined in this change may never have heard of the removed node.
          if (before.includes(next.id)) expect(group.network.inboxOf(next.id).admits(id)).toBe(false);
        }
        for (const [id] of target) {
          expect(listOf(group.node(id).membership)).toEqual(listOf(target));
          const others = [...target].filter(([other]) => other !== id);
          expect(group.network.members.get(id)).toEqual(
            new Map(others.map(([other, { address }]) => [other, address])),
          );
        }
      }
      await group.stop();
    }),
    propertyRuns(8),
  );
});

/** Changes that the previous leader proposed and that are not known to be committed. */
const INHERITED: readonly MembershipStep[] = [
  { type: "promote", id: 4n },
  { type: "remove", id: 4n },
  { type: "updateAddress", id: 4n, address: "x" },
  { type: "addLearner", id: 5n, address: "x" },
];
const REQUESTED: readonly MembershipStep[] = [
  { type: "updateAddress", id: 4n, address: "y" },
  { type: "addLearner", id: 5n, address: "y" },
  { type: "addLearner", id: 6n, address: "x" },
];

test.each(INHERITED)(
  "a new leader validates changes against an inherited one: $type $id",
  async (inherited) => {
    for (const requested of REQUESTED) {
      const { group, members, outcome } = await callNextLeader(inherited, (node) =>
        node.changeMembership([requested], { force: true, deadlineMs: 60_000 }),
      );
      const then = after([inherited], members) ?? members;
      const expected = after([requested], members) && after([requested], then);
      if (expected === undefined) expect(outcome).toMatchObject({ code: "membershipRefused" });
      else expect(outcome).toEqual(listOf(expected));
      await group.stop();
    }
  },
);

test.each(INHERITED)(
  "a new leader reaches a target membership despite an inherited change: $type $id",
  async (inherited) => {
    for (const requested of [[], ...REQUESTED.map((step) => [step])]) {
      let target: Members = new Map();
      const { group, outcome } = await callNextLeader(inherited, (node, members) => {
        target = after(requested, members) ?? members;
        return node.internals.changeMembershipTo(targetOf(target), { force: true, deadlineMs: 60_000 });
      });
      expect(outcome).toEqual(listOf(target));
      expect(listOf((await group.elect()).node.membership)).toEqual(listOf(target));
      await group.stop();
    }
  },
);

/** Crashes the leader while a change is not known to be committed, and calls `request` on the next leader as soon as it is elected. */
async function callNextLeader(
  inherited: MembershipStep,
  request: (node: RaftNode, members: Members) => Promise<Membership>,
) {
  const group = await Group.led([1n, 2n, 3n]);
  const old = await group.elect();
  await group.add(4n);
  await group.settled(old.node.addLearner(4n, addressOf(4n)));
  await group.clock.advance(ELECTION_MS);
  const members = membersOf(old);
  group.network.filter = ({ to, msgType }) => to !== old.id || msgType !== MessageType.MsgAppendResponse;
  old.node.changeMembership([inherited], { force: true }).catch(() => {});
  await group.clock.settle();
  let outcome: Promise<unknown> | undefined;
  for (const { node } of group.stations) {
    node.on("role", ({ role }) => {
      if (role === "leader") outcome ??= request(node, members).then(listOf, (error: unknown) => error);
    });
  }
  group.crash(old.id);
  await group.elect();
  if (outcome === undefined) throw new Error("no node became leader");
  await group.settled(outcome);
  return { group, members, outcome: await outcome };
}

function targetOf(members: Members): readonly TargetMember[] {
  return [...members].map(([id, { isVoter, address }]) => ({ id, address, learner: !isVoter }));
}

function membersOf({ node: { membership } }: Station): Members {
  const { voters, addresses } = membership;
  return new Map([...addresses].map(([id, address]) => [id, { isVoter: voters.includes(id), address }]));
}

test("a leader validates its own removal again after a failed transfer", async () => {
  const group = await Group.led([1n, 2n, 3n]);
  const leader = await group.elect();
  const others = group.stations.filter((station) => station !== leader);
  await group.clock.advance(TICK_MS);
  group.network.filter = ({ msgType }) => msgType !== MessageType.MsgTimeoutNow;
  group.crash(others[0]?.id ?? 0n);
  await group.clock.advance(TICK_MS);
  const removal = errorOf(leader.node.removeNode(leader.id, { handOver: true }));
  await group.settled(removal);
  expect((await removal).code).toBe("membershipRefused");
  expect(await group.propose(leader.id, "x")).toMatch(/^x@/);
  await group.stop();
});

test("promote() is refused for a voter that a joint configuration is demoting", async () => {
  const group = await Group.led([1n, 2n, 3n]);
  const { id, node } = await group.elect();
  const demoted = id === 3n ? 2n : 3n;
  const change = create(ConfChangeV2Schema, {
    transition: ConfChangeTransition.Explicit,
    changes: [{ type: ConfChangeType.AddLearnerNode, nodeId: demoted }],
  });
  await group.settled(node.proposeConfChange(toBinary(ConfChangeV2Schema, change)));
  expect((await errorOf(node.promote(demoted))).code).toBe("membershipRefused");
  expect((await node.promote(id)).voters).toContain(id);
  await group.stop();
});
