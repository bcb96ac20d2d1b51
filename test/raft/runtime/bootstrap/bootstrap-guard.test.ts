// Replicas that were bootstrapped with different members or states never mix their logs. Uses real nodes on in-memory ports.

import { create } from "@bufbuild/protobuf";
import { describe, expect, test } from "vitest";
import { SnapshotMetadataSchema } from "../../../../src/gen/eraftpb_pb.js";
import type { MembershipRecord } from "../../../../src/gen/records/raft_pb.js";
import { newConfState } from "../../../../src/raft/core/messages.js";
import { bootstrapIdOf } from "../../../../src/raft/runtime/bootstrap/bootstrap-id.js";
import { BootstrapMismatch } from "../../../../src/raft/runtime/errors.js";
import type { InternalOptions } from "../../../../src/raft/runtime/internal-options.js";
import {
  bootstrapMembership,
  ELECTION_MS,
  Group,
  type Station,
  type TestOptions,
} from "../../../support/node-harness.js";
import { bytesOf } from "../../../support/node-machine.js";

const ALL = [1n, 2n, 3n];

type Options = TestOptions & Pick<InternalOptions, "formsWithAllVoters">;

interface Bootstrap {
  readonly voters?: readonly bigint[];
  readonly state?: string;
  /** False omits the bootstrap ID, as older versions did. */
  readonly isRecorded?: boolean;
}

async function start(
  group: Group,
  id: bigint,
  bootstrap: Bootstrap = {},
  options: Options = {},
): Promise<Station> {
  const { voters = ALL, state, isRecorded = true } = bootstrap;
  const confState = newConfState({ voters: [...voters] });
  const record: MembershipRecord = bootstrapMembership(voters);
  if (isRecorded) record.bootstrapId = bootstrapIdOf(confState, state);
  return group.add(id, record, { fastFirstElection: true, ...options }, async (snapshots) => {
    if (state === undefined) return;
    const metadata = create(SnapshotMetadataSchema, { index: 1n, term: 1n, confState });
    await snapshots.create(metadata, record, (sink) => sink(bytesOf(JSON.stringify([state]))));
  });
}

/** Nodes 1 and 2, which have elected a leader and acknowledged a write. */
async function majority(bootstrap: Bootstrap): Promise<Group> {
  const group = await Group.of([]);
  for (const id of [1n, 2n]) await start(group, id, bootstrap);
  await group.propose((await group.elect()).id, "written");
  return group;
}

const statesOf = (group: Group): string[] => group.stations.map(({ machine }) => machine.commands.join());
const termsOf = (group: Group): bigint[] => [1n, 2n].map((id) => group.node(id).term);

describe("a new group", () => {
  test.each([[[1n, 2n, 3n]], [[2n, 1n, 3n]], [[3n, 2n, 1n]]])(
    "elects a leader without a tick once all members have started, in the order %s",
    async (order) => {
      const group = await Group.of([]);
      for (const id of order) {
        expect(group.leader()).toBeUndefined();
        await start(group, id);
        await group.clock.settle();
      }
      expect([group.leader()?.id, ...termsOf(group)]).toEqual([1n, 2n, 2n]);
      await group.stop();
    },
  );

  test("waits for the election timeout if a member has entries", async () => {
    const group = await majority({});
    await group.restart(group.crash(2n), { fastFirstElection: true });
    group.crash(1n);
    for (const id of [1n, 3n]) await start(group, id);
    await group.clock.settle();
    expect(group.leader()).toBeUndefined();
    await group.stop();
  });
});

describe("a group that forms with all voters", () => {
  const FORMING: Options = { formsWithAllVoters: true };

  async function twoOfThree(bootstrap: Bootstrap = {}): Promise<Group> {
    const group = await Group.of([]);
    for (const id of [2n, 3n]) await start(group, id, bootstrap, FORMING);
    await group.clock.advance(20 * ELECTION_MS);
    return group;
  }

  test.each<readonly [string, (group: Group) => Promise<unknown>]>([
    ["the same members", (group) => start(group, 1n, {}, FORMING)],
    ["other members", (group) => start(group, 1n, { voters: [1n, 2n, 3n, 4n] }, FORMING)],
    ["no bootstrap id", (group) => start(group, 1n, { isRecorded: false })],
    ["no members", (group) => group.add(1n)],
  ])("elects nobody until the last voter has started, with %s", async (_, startLast) => {
    const group = await twoOfThree();
    expect(group.leader()).toBeUndefined();
    expect(group.node(2n).status().waitingFor).toMatch(/start node 1$/);
    await startLast(group);
    await group.propose((await group.elect()).id, "written");
    expect(group.node(2n).status().waitingFor).toBeUndefined();
    await group.stop();
  });

  test("elects nobody beside a voter that has had data, also once that has stopped again", async () => {
    const group = await Group.of([]);
    await start(group, 1n, { voters: [1n] });
    await group.propose((await group.elect()).id, "written");
    for (const id of [2n, 3n]) await start(group, id, {}, FORMING);
    await group.clock.advance(5 * ELECTION_MS);
    expect(group.node(2n).status().waitingFor).toMatch(/^node 1 .*member add/);
    group.crash(1n);
    await group.clock.advance(20 * ELECTION_MS);
    expect(group.leader()).toBeUndefined();
    expect(group.node(2n).status().waitingFor).toMatch(/start node 1$/);
    await group.stop();
  });

  test("needs only a majority if it has an initial state", async () => {
    const group = await twoOfThree({ state: "restored" });
    expect(group.leader()).toBeDefined();
    await group.stop();
  });

  test("needs only a majority after its first election", async () => {
    const group = await twoOfThree();
    await start(group, 1n, {}, FORMING);
    await group.propose((await group.elect()).id, "written");
    group.crash(1n);
    for (const id of [2n, 3n]) await group.restart(group.crash(id), FORMING);
    const { id, machine } = await group.elect();
    await group.propose(id, "again");
    expect(machine.commands).toEqual(["written", "again"]);
    await group.stop();
  });
});

test("a sole voter waits at its first start, and leads without a tick after a restart", async () => {
  const group = await Group.of([]);
  await start(group, 1n, { voters: [1n] });
  await group.clock.settle();
  expect(group.leader()).toBeUndefined();
  await group.propose((await group.elect()).id, "written");
  await group.restart(group.crash(1n));
  await group.clock.settle();
  expect(group.leader()?.id).toBe(1n);
  await group.stop();
});

describe("a replica that has acknowledged nothing", () => {
  test.each<[string, Bootstrap, Bootstrap]>([
    ["no state", { state: "split" }, {}],
    ["another state", { state: "split" }, { state: "wrong" }],
    ["fewer members", {}, { voters: [3n] }],
    ["more members", { state: "split" }, { voters: [1n, 2n, 3n, 4n], state: "split" }],
    ["no state, in a group that an older version bootstrapped", { state: "split", isRecorded: false }, {}],
  ])(
    "adopts its group's members and state if it was given %s",
    async (_, groupBootstrap, newcomerBootstrap) => {
      const group = await majority(groupBootstrap);
      const [expected] = statesOf(group);
      const terms = termsOf(group);
      const { node } = await start(group, 3n, newcomerBootstrap);
      await group.clock.advance(8 * ELECTION_MS);
      expect(statesOf(group)).toEqual([expected, expected, expected]);
      expect(node.membership).toEqual(group.node(1n).membership);
      expect(termsOf(group)).toEqual(terms);
      expect(group.stations.flatMap((each) => each.node.mismatchedPeers)).toEqual([]);
      await group.stop();
    },
  );

  test.each([[[1n, 2n, 3n]], [[2n, 3n, 1n]]])(
    "does not outvote the only one with the state, when they start in the order %s",
    async (order) => {
      const group = await Group.of([]);
      for (const id of order) await start(group, id, id === 1n ? { state: "split" } : {});
      // The others time out first.
      await group.restart(group.crash(1n), { tickIntervalMs: 200 });
      await group.clock.advance(8 * ELECTION_MS);
      expect(statesOf(group)).toEqual(["split", "split", "split"]);
      await group.stop();
    },
  );

  test("adopts the state although it has campaigned to a higher term without pre-votes", async () => {
    const group = await Group.of([], { raft: { preVote: false, checkQuorum: false } });
    await start(group, 2n);
    await group.clock.advance(30 * ELECTION_MS);
    await start(group, 1n, { state: "split" });
    await group.clock.advance(10 * ELECTION_MS);
    expect(statesOf(group)).toEqual(["split", "split"]);
    await group.stop();
  });

  test("forms no second group beside an existing one, and can be added to it", async () => {
    const group = await Group.of([]);
    await start(group, 1n, { voters: [1n] });
    await group.propose((await group.elect()).id, "first");
    for (const id of [2n, 3n]) await start(group, id);
    await group.clock.advance(20 * ELECTION_MS);
    expect(group.stations.map(({ node }) => node.isLeader)).toEqual([true, false, false]);
    expect(group.node(1n).mismatchedPeers).toEqual([2n, 3n]);
    await group.settled(group.node(1n).addLearner(2n, "node-2:7000"));
    await group.clock.advance(ELECTION_MS);
    expect(statesOf(group)).toEqual(["first", "first", ""]);
    await group.stop();
  });

  test("forms its own group once the other one is gone", async () => {
    const group = await Group.of([]);
    await start(group, 1n, { voters: [1n] });
    await group.elect();
    for (const id of [2n, 3n]) await start(group, id);
    await group.clock.advance(3 * ELECTION_MS);
    group.crash(1n);
    expect(await group.propose((await group.elect()).id, "own")).toContain("own");
    await group.stop();
  });

  test("does not choose between initial states that no majority shares", async () => {
    const group = await Group.of([]);
    for (const id of ALL) await start(group, id, { state: `of ${id}` });
    await group.clock.advance(10 * ELECTION_MS);
    expect([group.leader(), ...statesOf(group)]).toEqual([undefined, "of 1", "of 2", "of 3"]);
    expect(group.node(1n).mismatchedPeers).toEqual([2n, 3n]);
    await group.stop();
  });

  test.each(["snapshot", "log", "state"])(
    "has the adopted state after a crash while it replaces its %s",
    async (step) => {
      const group = await Group.of([]);
      await start(group, 1n, { state: "split" });
      const adopter = await start(group, 2n);
      const never = new Promise<void>(() => {});
      const { snapshots, log, machine } = adopter;
      const install = snapshots.install.bind(snapshots);
      snapshots.install = (snapshot) => {
        if (step === "log") log.held = true;
        return step === "snapshot" ? never : install(snapshot);
      };
      if (step === "state") machine.gate = never;
      await group.clock.advance(4 * ELECTION_MS);
      expect(machine.commands).toEqual([]);
      snapshots.install = install;
      await group.restart(group.crash(2n));
      await group.clock.advance(4 * ELECTION_MS);
      await group.propose((await group.elect()).id, "later");
      await group.clock.advance(ELECTION_MS);
      expect(statesOf(group)).toEqual(["split,later", "split,later"]);
      await group.stop();
    },
  );
});

describe("a replica with data of its own", () => {
  test("stops and keeps its initial state if a majority has started without one", async () => {
    const group = await majority({});
    const terms = termsOf(group);
    const { node } = await start(group, 3n, { state: "split" });
    await group.clock.advance(10 * ELECTION_MS);
    expect(await node.fatal).toEqual(new BootstrapMismatch(3n, [1n, 2n]));
    expect(statesOf(group)).toEqual(["written", "written", "split"]);
    expect([termsOf(group), group.leader()?.node.mismatchedPeers]).toEqual([terms, [3n]]);
    await group.stop();
  });

  test("is neither stopped nor overwritten by another group that lists it", async () => {
    const group = await Group.of([]);
    await start(group, 3n, { voters: [3n] });
    await group.propose((await group.elect()).id, "alone");
    const away = group.crash(3n);
    for (const id of [1n, 2n]) await start(group, id, { state: "other" });
    const leader = await group.elect();
    const { node } = await group.restart(away);
    await group.clock.advance(10 * ELECTION_MS);
    await group.propose(3n, "still");
    expect(statesOf(group)).toEqual(["other", "other", "alone,still"]);
    expect([node.mismatchedPeers.includes(leader.id), leader.node.mismatchedPeers]).toEqual([true, [3n]]);
    await group.stop();
  });
});

test("the bootstrap ID survives membership changes and reaches new members", async () => {
  const group = await majority({ state: "split" });
  const leader = await group.elect();
  const { bootstrapId } = leader.node.membership;
  await group.add(4n);
  await group.settled(leader.node.addLearner(4n, "node-4:7000"));
  await group.clock.advance(ELECTION_MS);
  const { node } = await group.restart(group.crash(4n));
  expect(bootstrapId).toBeDefined();
  expect(node.membership).toMatchObject({ bootstrapId, learners: [4n] });
  await group.stop();
});
