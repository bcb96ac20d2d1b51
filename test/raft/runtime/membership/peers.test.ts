// Unit tests of membership roles and of what a node tracks about its peers.

import { expect, test } from "vitest";
import { newConfState } from "../../../../src/raft/core/messages.js";
import {
  fromRecord,
  isLearner,
  isMember,
  isVoter,
  memberIds,
  membershipOf,
  toRecord,
  wasRemoved,
} from "../../../../src/raft/runtime/membership/membership.js";
import { Peers } from "../../../../src/raft/runtime/membership/peers.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { isSameAddress } from "../../../../src/util/same-address.js";
import { TestLiveness } from "../../../support/node-liveness.js";

test.each([
  { as: "a voter", confState: newConfState({ voters: [4n] }), votes: true },
  { as: "an outgoing voter", confState: newConfState({ votersOutgoing: [4n] }), votes: true },
  { as: "a learner", confState: newConfState({ learners: [4n] }), votes: false },
  { as: "a future learner", confState: newConfState({ learnersNext: [4n] }), votes: false },
])("$as is a member", ({ confState, votes }) => {
  const membership = membershipOf(confState, 9n, new Map([[4n, "n4:1"]]));
  const is = [isMember, isVoter, isLearner].map((isOne) => isOne(membership, 4n));
  expect(is).toEqual([true, votes, !votes]);
  expect([memberIds(membership), membership.addresses.get(4n)]).toEqual([[4n], "n4:1"]);
});

test("a membership is sorted, holds only its members' addresses, and round-trips", () => {
  const lists = {
    voters: [10n, 9n],
    votersOutgoing: [9n, 4n, 3n],
    learners: [20n, 5n],
    learnersNext: [4n, 3n],
  };
  const addresses = new Map([10n, 99n, 3n].map((id) => [id, `n${id}:1`]));
  const membership = membershipOf(newConfState({ ...lists, autoLeave: true }), 7n, addresses);
  addresses.delete(99n);
  expect(membership).toEqual({
    voters: [9n, 10n],
    votersOutgoing: [3n, 4n, 9n],
    learners: [5n, 20n],
    learnersNext: [3n, 4n],
    index: 7n,
    autoLeave: true,
    addresses,
  });
  expect(memberIds(membership)).toEqual([3n, 4n, 5n, 9n, 10n, 20n]);
  expect(fromRecord(toRecord(membership))).toEqual(membership);
});

test("a node counts as removed by any membership without it, except the initial one", () => {
  const at = (index: bigint) =>
    membershipOf(newConfState({ voters: [1n], learners: [2n] }), index, new Map());
  expect([0n, 1n, 2n].filter((index) => wasRemoved(at(index), 3n))).toEqual([2n]);
  expect(wasRemoved(at(2n), 2n)).toBe(false);
});

test.each([
  ["Host:007001", "host:7001", true],
  ["[fe80::01:2]:07001", "[FE80::01:2]:7001", true],
  ["host:70010", "host:7001", false],
  ["host-01:7001", "host-1:7001", false],
  ["host:7001", undefined, false],
])("%s and %s are the same address: %s", (one, other, isSame) => {
  expect([isSameAddress(one, other), isSameAddress(other, one)]).toEqual([isSame, isSame]);
});

const named = (ids: readonly bigint[], index: bigint) =>
  membershipOf(newConfState({ voters: [...ids] }), index, new Map(ids.map((id) => [id, `n${id}:1`])));

/** Creates the peers of node 1 in a group of three. `announced` records the members given to its transport. */
function peersOf(liveness?: TestLiveness) {
  const clock = new ManualClock();
  const membership = named([1n, 2n, 3n], 1n);
  const peers = new Peers({ id: 1n, clock, membership, activeMs: 100, notifyRemovedMs: 50, liveness });
  const announced: string[] = [];
  peers.connect({
    send: () => {},
    setMembers: (addresses) => announced.push([...addresses].map(([id, at]) => `${id}=${at}`).join(" ")),
    close: async () => {},
  });
  return { clock, peers, announced };
}

test("the transport gets all other members, and keeps a removed one for a while", async () => {
  const { clock, peers, announced } = peersOf();
  peers.recordContact(3n);
  expect(
    [1n, 2n, 3n].filter((id) => peers.isActive(id)),
    "active peers",
  ).toEqual([1n, 3n]);
  expect(peers.adopt(named([1n, 2n], 2n))).toBe(false);
  await clock.advance(101);
  expect(announced).toEqual(["2=n2:1 3=n3:1", "2=n2:1 3=n3:1", "2=n2:1"]);
  expect(peers.isActive(3n)).toBe(false);
  expect(peers.adopt(named([2n], 3n))).toBe(true);
  peers.close();
  expect(clock.timerCount).toBe(0);
});

test("a node that has left gives up the addresses of its group after a while", async () => {
  const { clock, peers, announced } = peersOf();
  peers.adopt(named([2n, 3n], 2n));
  await clock.advance(49);
  expect(announced.at(-1)).toBe("2=n2:1 3=n3:1");
  await clock.advance(1);
  expect(announced.at(-1)).toBe("");
});

test("time asleep does not count against a peer's activity", async () => {
  const { clock, peers } = peersOf();
  for (const asleepMs of [10_000, 1_000, 5_000]) {
    peers.recordContact(2n);
    await clock.advance(60);
    peers.pause();
    await clock.advance(asleepMs);
    expect(peers.isActive(2n)).toBe(true);
    peers.resume();
    expect(peers.isActive(2n)).toBe(true);
    await clock.advance(40);
    expect(peers.isActive(2n)).toBe(true);
    await clock.advance(1);
    expect(peers.isActive(2n)).toBe(false);
  }
  peers.close();
});

test("a peer that is removed a second time gets the full grace period", async () => {
  const { clock, peers, announced } = peersOf();
  peers.adopt(named([1n, 2n], 2n));
  await clock.advance(30);
  peers.adopt(named([1n, 2n, 3n], 3n));
  peers.adopt(named([1n, 2n], 4n));
  await clock.advance(49);
  expect(announced.at(-1)).toBe("2=n2:1 3=n3:1");
  await clock.advance(1);
  expect(announced.at(-1)).toBe("2=n2:1");
  peers.close();
  expect(clock.timerCount).toBe(0);
});

test("a peer that is added again at once is reached at its new address, and no longer refused", () => {
  const { peers, announced } = peersOf();
  peers.adopt(named([1n, 2n], 2n));
  peers.adopt({ ...named([1n, 2n, 3n], 3n), addresses: new Map([[3n, "elsewhere:1"]]) });
  expect([announced.at(-1), peers.hasRemoved(3n)]).toEqual(["3=elsewhere:1", false]);
});

test("a removed peer is refused even if its address was never known", () => {
  const { peers } = peersOf();
  peers.adopt({ ...named([1n, 2n, 3n], 2n), addresses: new Map() });
  peers.adopt(named([1n, 2n], 3n));
  expect(peers.admits(3n)).toBe(false);
});

test("the last thousand removed nodes are remembered", () => {
  const { peers } = peersOf();
  for (let id = 10n; id < 10n + 2_000n; id += 1n) peers.refuse(id);
  expect([10n, 1_010n, 2_009n].filter((id) => peers.hasRemoved(id))).toEqual([1_010n, 2_009n]);
});

test("reports from a node before it joins or rejoins are ignored", () => {
  const { peers } = peersOf();
  const hear = () => {
    for (const id of [3n, 9n]) {
      peers.recordContact(id);
      peers.recordEligibility(id, false);
    }
  };
  const known = (id: bigint) => ({ id, isActive: peers.isActive(id), mayLead: peers.mayLead(id) });
  hear();
  expect(known(3n)).toEqual({ id: 3n, isActive: true, mayLead: false });
  peers.adopt(named([1n, 2n], 2n));
  hear();
  peers.adopt(named([1n, 2n, 3n, 9n], 3n));
  expect([known(3n), known(9n)]).toEqual([
    { id: 3n, isActive: false, mayLead: true },
    { id: 9n, isActive: false, mayLead: true },
  ]);
  hear();
  expect([known(3n), known(9n)]).toEqual([
    { id: 3n, isActive: true, mayLead: false },
    { id: 9n, isActive: true, mayLead: false },
  ]);
  peers.close();
});

test("a peer whose process is lost is inactive, even while the group sleeps", () => {
  const liveness = new TestLiveness();
  const { peers } = peersOf(liveness);
  const active = () => [2n, 3n].filter((id) => peers.isActive(id));
  for (const id of [2n, 3n]) peers.recordContact(id);
  peers.pause();
  liveness.lose(2n);
  expect(active()).toEqual([3n]);
  peers.resume();
  expect(active()).toEqual([3n]);
  liveness.revive(2n);
  expect(active()).toEqual([2n, 3n]);
  peers.close();
});
