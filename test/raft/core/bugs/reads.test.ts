// Regression tests for past or present linearizable read bugs in raft-rs, etcd/raft and OpenRaft.

import { describe, expect, test } from "vitest";
import { type Message, MessageType, newMessage, newNormalEntry } from "../../../../src/raft/core/index.js";
import { changeV1 } from "../../../support/conf-changes.js";
import { Network } from "../../../support/network.js";
import { ack, heartbeatResponse, leaderOf, ofType } from "../../../support/peer-messages.js";
import { bytes, TestNode, text } from "../../../support/test-node.js";

const VOTERS = [1n, 2n, 3n];

function read(leader: TestNode, context: string): Message[] {
  leader.act((raw) => raw.readIndex(bytes(context)));
  return ofType(leader.takeMessages(), MessageType.MsgHeartbeat);
}

function respond(leader: TestNode, peer: bigint, heartbeat: Message | undefined): void {
  if (heartbeat === undefined) throw new Error("no heartbeat was sent");
  leader.step(heartbeatResponse(leader, peer, { context: heartbeat.context }));
  leader.settle();
}

function confirmedReads(node: TestNode): string[] {
  return node.readStates.splice(0).map(({ requestCtx }) => text(requestCtx));
}

test("a late response to the first use of a context does not confirm its second use", () => {
  const leader = leaderOf(VOTERS);
  const [firstRound] = read(leader, "balance");
  read(leader, "newer");
  read(leader, "balance");

  respond(leader, 2n, firstRound);
  expect(confirmedReads(leader)).toEqual(["balance"]);
});

test("a deposed leader does not confirm a new read with old heartbeat responses", () => {
  const network = Network.ofSize(3);
  network.campaign(1);
  const deposed = network.node(1);
  const late = read(deposed, "balance");
  network.isolate(1);
  network.campaign(2);
  network.propose(2, "news");

  const [again] = read(deposed, "balance");
  expect(again).toBeDefined();
  for (const heartbeat of late) respond(deposed, heartbeat.to, heartbeat);
  // Only the first read began before the new leader's write.
  expect(confirmedReads(deposed)).toEqual(["balance"]);
});

test("a read before the leader's first commit is deferred, not dropped", () => {
  const leader = new TestNode(1n, { voters: VOTERS }).forceLeader();
  leader.act((raw) => raw.readIndex(bytes("early")));
  leader.takeMessages();
  expect(confirmedReads(leader)).toEqual([]);

  leader.step(ack(leader, 2n, 1n));
  const [heartbeat] = ofType(leader.takeMessages(), MessageType.MsgHeartbeat);
  respond(leader, 2n, heartbeat);
  expect(leader.readStates).toMatchObject([{ index: 1n }]);
  expect(confirmedReads(leader)).toEqual(["early"]);
});

test("one heartbeat response releases all earlier pending reads", () => {
  const leader = leaderOf(VOTERS);
  read(leader, "a");
  read(leader, "b");
  const [lastRound] = read(leader, "c");
  respond(leader, 3n, lastRound);
  expect(confirmedReads(leader)).toEqual(["a", "b", "c"]);
});

test("a single-voter leader sends the result of a learner's read to the learner", () => {
  const leader = new TestNode(1n, { voters: [1n], learners: [2n] }).forceLeader();
  leader.takeMessages();
  leader.step(
    newMessage(MessageType.MsgReadIndex, 1n, {
      from: 2n,
      entries: [newNormalEntry(0n, 0n, bytes("learner's"))],
    }),
  );
  expect(ofType(leader.takeMessages(), MessageType.MsgReadIndexResp)).toMatchObject([{ to: 2n, index: 1n }]);
  expect(confirmedReads(leader)).toEqual([]);
});

test("a read is released when the quorum shrinks to the peers that have responded", () => {
  const leader = leaderOf([1n, 2n, 3n, 4n]);
  const [heartbeat] = read(leader, "patient");
  respond(leader, 2n, heartbeat);
  expect(confirmedReads(leader)).toEqual([]);

  leader.act((raw) => raw.applyConfChange(changeV1("r4")));
  leader.settle();
  expect(confirmedReads(leader)).toEqual(["patient"]);
});

test("a read that is forwarded twice keeps its original sender", () => {
  const between = new TestNode(2n, { voters: VOTERS, term: 1n });
  between.step(newMessage(MessageType.MsgHeartbeat, 2n, { from: 1n, term: 1n }));
  between.takeMessages();
  between.step(
    newMessage(MessageType.MsgReadIndex, 2n, {
      from: 3n,
      entries: [newNormalEntry(0n, 0n, bytes("three's"))],
    }),
  );
  expect(between.takeMessages()).toMatchObject([{ from: 3n, to: 1n, term: 0n }]);
});

describe("OpenRaft", () => {
  test.each([
    { size: 3, needed: 1 },
    { size: 4, needed: 2 },
    { size: 5, needed: 2 },
  ])("a read in a group of $size needs responses from $needed peers", ({ size, needed }) => {
    const voters = Array.from({ length: size }, (_, position) => BigInt(position + 1));
    const leader = leaderOf(voters);
    const [heartbeat] = read(leader, "counted");
    for (let responded = 1; responded <= needed; responded += 1) {
      expect(confirmedReads(leader)).toEqual([]);
      respond(leader, BigInt(responded + 1), heartbeat);
    }
    expect(confirmedReads(leader)).toEqual(["counted"]);
  });
});
