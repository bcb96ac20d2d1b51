// A replica that returns to its process is never mistaken for the deleted one. Uses real nodes on in-memory ports.

import { create } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { TombstoneSchema } from "../../../../src/gen/records/raft_pb.js";
import { newHardState, newMessage } from "../../../../src/raft/core/messages.js";
import {
  acceptInvitation,
  type Invitation,
  readInvitation,
} from "../../../../src/raft/runtime/bootstrap/readmission.js";
import { MemorySnapshots } from "../../../../src/testing/memory-snapshots.js";
import { addressOf, ELECTION_MS, errorOf, Group, type Station } from "../../../support/node-harness.js";
import { TestLiveness } from "../../../support/node-liveness.js";
import { MemoryLog } from "../../../support/node-log.js";
import { NotebookMachine } from "../../../support/node-machine.js";
import { resultOf } from "../support.js";

const OLD = create(TombstoneSchema, { term: 7n, vote: 2n, lastIndex: 50n, lastTerm: 5n, bootstrapId: 8n });

test.each<[string, Partial<Invitation>, readonly [bigint, bigint] | undefined]>([
  ["from a term before the old log's is ignored", { term: 4n, index: 90n }, undefined],
  ["from before the end of the old log is ignored", { term: 5n, index: 49n }, undefined],
  ["as recent as the old log keeps the old term and vote", { term: 5n, index: 50n }, [7n, 2n]],
  ["from a later term overrides an uncommitted tail", { term: 6n, index: 40n }, [7n, 2n]],
  ["from the newest term uses up the vote of that term", { term: 9n, index: 60n }, [9n, 1n]],
  [
    "from an unrelated log is accepted without comparing positions",
    { term: 2n, index: 3n, bootstrapId: 10n },
    [7n, 2n],
  ],
])("an invitation %s", (_, fields, expected) => {
  const log = acceptInvitation({ leader: 1n, term: 0n, index: 0n, bootstrapId: 8n, ...fields }, OLD);
  expect(log?.hardState).toEqual(expected && newHardState(...expected, 0n));
});

/** Takes the place of a node whose replica is deleted, and collects the invitations that it is sent. */
function listenAs(group: Group, id: bigint): Invitation[] {
  const invitations: Invitation[] = [];
  group.network.connect(new MemorySnapshots())({
    id,
    admits: () => true,
    step: (messages) =>
      void invitations.push(...messages.flatMap((message) => readInvitation(message) ?? [])),
    reportUnreachable: () => {},
    reportSnapshot: () => {},
  });
  return invitations;
}

async function readmit(
  group: Group,
  old: Station,
  invitation: Invitation | undefined,
  term = 0n,
): Promise<Station> {
  const start = invitation && acceptInvitation(invitation, create(TombstoneSchema, { term }));
  if (start === undefined) throw new Error("the node was not invited");
  const log = MemoryLog.bootstrap(group.clock, undefined);
  void log.append({ snapshot: undefined, entries: [], hardState: start.hardState, mustSync: true });
  await group.settled(log.saveMembership(start.membership), 0);
  group.network.disconnect(old.id);
  return group.restart({
    ...old,
    log,
    snapshots: new MemorySnapshots(),
    machine: new NotebookMachine(),
  });
}

/** Returns a group of voters 1 and 2, one of which leads. Node 3 was a voter, was deleted, and has been added again as a learner. */
async function invited(options: Parameters<typeof Group.of>[1] = {}) {
  const group = await Group.led([1n, 2n, 3n], options);
  await group.propose((await group.elect()).id, "before");
  for (const { node } of group.stations) await group.settled(node.takeSnapshot());
  const old = group.crash(3n);
  const invitations = listenAs(group, 3n);
  await group.clock.advance(3 * ELECTION_MS);
  const { node: leader } = await group.elect();
  await group.settled(leader.transferLeadership(3n - leader.id));
  await group.clock.advance(ELECTION_MS);
  const asVoter = [...invitations];
  const { node } = await group.elect();
  await group.settled(node.removeNode(3n));
  await group.settled(node.addLearner(3n, addressOf(3n)));
  await group.clock.advance(ELECTION_MS);
  return { group, old, leader: node, asVoter, invitation: invitations[0] };
}

test("only a learner is invited, and it skips a snapshot that lists it as a voter", async () => {
  const { group, old, leader, asVoter, invitation } = await invited();
  expect(asVoter).toEqual([]);
  const { node, machine } = await readmit(group, old, invitation);
  const roles: string[] = [];
  node.on("membership", ({ membership }) => roles.push(`${membership.voters}|${membership.learners}`));
  await group.clock.advance(ELECTION_MS);
  await group.settled(leader.promote(3n));
  await group.clock.advance(ELECTION_MS);
  expect([roles, machine.commands]).toEqual([["1,2|3", "1,2,3|"], ["before"]]);
  await group.stop();
});

test("a returning replica with a higher term catches up, even without pre-votes", async () => {
  const { group, old, invitation } = await invited({ raft: { preVote: false, checkQuorum: false } });
  const { machine } = await readmit(group, old, invitation, 40n);
  await group.clock.advance(6 * ELECTION_MS);
  expect(machine.commands).toEqual(["before"]);
  await group.stop();
});

test("a late acknowledgement of the deleted replica neither ends the invitations nor allows a promotion", async () => {
  const group = await Group.led([1n, 2n, 3n]);
  const { id, node } = await group.elect();
  const returning = id === 3n ? 2n : 3n;
  await group.propose(id, "before");
  const late = newMessage(MessageType.MsgAppendResponse, id, {
    from: returning,
    term: node.term,
    index: node.commit,
  });
  await group.settled(node.removeNode(returning));
  const old = group.crash(returning);
  await group.settled(node.addLearner(returning, addressOf(returning)));
  const stale = group.network.connect(new MemorySnapshots())({
    id: returning,
    admits: () => true,
    step: () => {},
    reportUnreachable: () => {},
    reportSnapshot: () => {},
  });
  stale.setMembers(new Map([[id, addressOf(id)]]));
  stale.send([late]);
  await group.clock.advance(ELECTION_MS / 2);
  expect(node.status().progress.find((peer) => peer.id === returning)?.matched).toBe(late.index);
  expect((await resultOf(group, errorOf(node.promote(returning)))).message).toContain("has not caught up");

  const invitations = listenAs(group, returning);
  await group.clock.advance(ELECTION_MS);
  const { machine } = await readmit(group, old, invitations[0]);
  await group.clock.advance(2 * ELECTION_MS);
  expect(machine.commands).toEqual(["before"]);
  await group.settled(node.promote(returning));
  expect(node.membership.voters).toContain(returning);
  await group.stop();
});

test("a leader keeps inviting a learner whose process does not count as alive", async () => {
  const liveness = new TestLiveness();
  liveness.lose(2n);
  const group = await Group.led([1n], { liveness });
  await group.settled(group.node(1n).addLearner(2n, addressOf(2n)));
  await group.clock.advance(5 * ELECTION_MS);
  const invitations = listenAs(group, 2n);
  await group.clock.advance(ELECTION_MS);
  expect(invitations[0]).toMatchObject({ leader: 1n });
  await group.stop();
});

test("a returning replica does not vote for a member that mistakes it for the old one", async () => {
  const group = await Group.led([1n, 2n, 3n]);
  const { id, node } = await group.elect();
  const [staleId = 0n, returningId = 0n] = [1n, 2n, 3n].filter((other) => other !== id);
  const stale = group.crash(staleId);
  await group.propose(id, "acknowledged by the old replica");
  await group.settled(node.removeNode(staleId));
  await group.settled(node.removeNode(returningId));
  const old = group.crash(returningId);
  const invitations = listenAs(group, returningId);
  await group.settled(node.addLearner(returningId, addressOf(returningId)));
  await group.clock.advance(ELECTION_MS);
  group.crash(id);
  await readmit(group, old, invitations[0]);
  await group.restart(stale);
  await group.clock.advance(10 * ELECTION_MS);
  expect(group.leader()).toBeUndefined();
  await group.stop();
});
