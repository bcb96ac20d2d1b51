// Tests a group that waits behind other groups in the queue of its process. Uses real nodes on in-memory ports.

import { expect, test } from "vitest";
import { GroupQueue } from "../../../../src/raft/shared/group-queue.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { ELECTION_MS, Group, TICK_MS } from "../../../support/node-harness.js";
import { TestLiveness } from "../../../support/node-liveness.js";
import { bytesOf } from "../../../support/node-machine.js";
import { holdDisk } from "../support.js";

const IDS = [1n, 2n, 3n];
const LONG_MS = 10 * ELECTION_MS;

/** Returns a sleeping group. Until `giveTurns` is called, it gets a turn only if a caller needs it. */
async function waitingGroup() {
  // The queue's time stands still, so the turns of the other groups never expire.
  const queueClock = new ManualClock();
  const queue = new GroupQueue(queueClock, ELECTION_MS, IDS.length);
  const liveness = Object.assign(new TestLiveness(), { queue });
  const group = await Group.led(IDS, { liveness, fastFirstElection: true });
  await group.clock.advance(LONG_MS);
  const others = (["overdue", "leader", "catchUp", "retry"] as const).flatMap((reason) =>
    IDS.map(() => queue.request(reason, () => {})),
  );
  const leader = await group.elect();
  const [follower = leader, other = leader] = group.stations.filter((station) => station !== leader);
  const giveTurns = async (): Promise<void> => {
    for (const turn of others) turn.end();
    await queueClock.settle();
    await group.clock.settle();
  };
  const lose = (id: bigint): void => {
    group.crash(id);
    liveness.lose(id);
  };
  const sleeps = (): boolean => group.stations.every(({ node }) => node.isAsleep);
  return { group, liveness, leader, follower, other, giveTurns, lose, sleeps };
}

test("a returning member catches up in its turn, without a call", async () => {
  const { group, liveness, leader, follower, giveTurns, lose, sleeps } = await waitingGroup();
  lose(follower.id);
  await group.propose(leader.id, "x");
  const returned = await group.restart(follower);
  liveness.revive(follower.id);
  await group.clock.advance(LONG_MS);
  expect([sleeps(), returned.node.leaderId]).toEqual([true, undefined]);
  await giveTurns();
  expect([returned.machine.commands, sleeps()]).toEqual([["x"], true]);
  await group.stop();
});

test.each(["before", "after"])("a group that is called %s its leader is lost does not wait", async (when) => {
  const { group, leader, follower, lose } = await waitingGroup();
  if (when === "before") follower.node.internals.markInUse();
  lose(leader.id);
  await group.clock.settle();
  if (when === "after") {
    expect(group.leader()).toBeUndefined();
    follower.node.internals.markInUse();
    await group.clock.settle();
  }
  expect(group.leader()).toBeDefined();
  await group.stop();
});

test("a leader whose disk stalls under a caller's write hands over without waiting", async () => {
  const { group, leader } = await waitingGroup();
  const release = holdDisk(leader);
  const write = leader.node.propose(bytesOf("x")).catch(() => undefined);
  await group.clock.advance(2 * ELECTION_MS);
  expect(group.stations.filter(({ node }) => node.isLeader && node.id !== leader.id)).toHaveLength(1);
  release();
  await group.settled(write);
  await group.stop();
});

test("a follower whose disk stalls waits for its turn if it has no caller", async () => {
  const { group, leader, follower } = await waitingGroup();
  const release = holdDisk(follower);
  await group.propose(leader.id, "x");
  await group.clock.advance(2 * ELECTION_MS);
  expect(follower.node.isAsleep).toBe(true);
  release();
  await group.stop();
});

test.each(["lives", "is lost too"])(
  "a failed leader whose process %s is replaced in the group's turn",
  async (process) => {
    const { group, liveness, leader, giveTurns } = await waitingGroup();
    leader.node.fail(new Error("its disk is gone"));
    if (process === "is lost too") liveness.lose(leader.id);
    await group.clock.advance(LONG_MS);
    expect(group.leader()).toBeUndefined();
    await giveTurns();
    expect(group.leader()).toBeDefined();
    await group.stop();
  },
);

test("a leader whose process returns before the group's turn keeps its term", async () => {
  const { group, liveness, leader, giveTurns } = await waitingGroup();
  const { term } = leader.node;
  liveness.lose(leader.id);
  await group.clock.advance(ELECTION_MS);
  liveness.revive(leader.id);
  await giveTurns();
  await group.clock.advance(LONG_MS);
  expect([leader.node.isLeader, leader.node.term]).toEqual([true, term]);
  await group.stop();
});

test.each([
  { waitedMs: ELECTION_MS, elects: true },
  { waitedMs: ELECTION_MS - 1, elects: false },
])(
  "restarted members elect a leader at once only if their leases have ended: %o",
  async ({ waitedMs, elects }) => {
    const { group, giveTurns } = await waitingGroup();
    for (const crashed of IDS.map((id) => group.crash(id))) await group.restart(crashed);
    await group.clock.advance(waitedMs);
    await giveTurns();
    expect(group.leader() !== undefined).toBe(elects);
    await group.elect();
    await group.stop();
  },
);

test("a leader that has waited without a quorum steps down as its turn begins", async () => {
  const { group, leader, follower, other, giveTurns, lose } = await waitingGroup();
  for (const { id } of [follower, other]) lose(id);
  await group.clock.advance(LONG_MS);
  await giveTurns();
  expect(leader.node.isLeader).toBe(false);
  await group.stop();
});

test.each(["a quorum", "a member"])(
  "a group that keeps lacking %s sleeps until its next turn",
  async (lacking) => {
    const { group, leader, follower, other, giveTurns, lose, sleeps } = await waitingGroup();
    if (lacking === "a quorum") for (const { id } of [follower, other]) lose(id);
    else group.crash(follower.id);
    leader.node.internals.wake();
    await group.clock.advance(LONG_MS);
    expect(sleeps()).toBe(true);
    await giveTurns();
    await group.clock.advance(3 * TICK_MS);
    expect(sleeps()).toBe(false);
    await group.stop();
  },
);
