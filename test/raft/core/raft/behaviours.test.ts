// Behaviours that ports of raft-rs tend to get wrong and that its tests do not cover.

import { describe, expect, test } from "vitest";
import {
  InvariantViolation,
  MemoryStorage,
  MessageType,
  newConfState,
  newHardState,
  newMessage,
} from "../../../../src/raft/core/index.js";
import { send } from "../../../../src/raft/core/raft/outbox.js";
import { change, changeV1 } from "../../../support/conf-changes.js";
import { ack, fromPeer, heartbeatResponse, leaderOf, ofType } from "../../../support/peer-messages.js";
import { bytes, snapshotOf, TestNode } from "../../../support/test-node.js";
import { typesOf } from "../raw-node/support.js";

const VOTERS = [1n, 2n, 3n];

describe("a leader's election timeout", () => {
  test("without a quorum, the leader steps down before it does anything else", () => {
    const leader = leaderOf(VOTERS, { checkQuorum: true, heartbeatTick: 9 }, [2n]);
    leader.tick(10);
    leader.act((raw) => raw.transferLeader(2n));
    leader.tick(9);
    leader.takeMessages();
    leader.trace.length = 0;
    leader.tick();
    expect(leader.trace.map(({ type }) => type)).toEqual(["quorumLost", "becameFollower"]);
    expect(leader.takeMessages()).toEqual([]);
  });

  test("with a quorum, the leader aborts a transfer and sends heartbeats in the same tick", () => {
    const leader = leaderOf(VOTERS, { checkQuorum: true }, [2n]);
    leader.act((raw) => raw.transferLeader(2n));
    leader.tick(9);
    leader.step(heartbeatResponse(leader, 2));
    leader.takeMessages();
    leader.trace.length = 0;
    leader.tick();
    expect(leader.trace).toEqual([{ type: "transferAborted", to: 2n }]);
    expect(typesOf(leader.takeMessages())).toEqual(["MsgHeartbeat", "MsgHeartbeat"]);
  });
});

test("a single voter serves reads only after committing in its term", () => {
  const leader = new TestNode(1n, { voters: [1n], logTerms: [1n, 1n], commit: 1n });
  leader.node.campaign();
  const vote = leader.node.ready();
  leader.act((raw) => raw.advanceAppend(vote));
  expect([leader.role, leader.raft.log.committed]).toEqual(["leader", 1n]);
  leader.act((raw) => raw.readIndex(bytes("early")));
  expect(leader.node.ready().readStates).toEqual([]);
  leader.settle();
  expect(leader.readStates.map(({ index }) => index)).toEqual([3n]);
});

test("vote messages need a term, and proposals are sent without one", () => {
  const { raft } = new TestNode(1n, { voters: VOTERS, term: 4n });
  for (const msgType of [MessageType.MsgRequestVote, MessageType.MsgRequestPreVoteResponse]) {
    expect(() => send(raft, newMessage(msgType, 2n))).toThrow(InvariantViolation);
  }
  const request = newMessage(MessageType.MsgPropose, 2n, { term: 4n });
  send(raft, request);
  expect(request.term).toBe(0n);
});

test("a joint configuration is left even if advanceApply precedes applyConfChange", () => {
  const leader = new TestNode(1n, { voters: [1n], autoApply: false }).forceLeader();
  leader.settle();
  leader.proposeConfChange(change("v2 v3 r1"));
  leader.settle();
  leader.act((raw) => raw.advanceApply());
  leader.act((raw) => raw.applyConfChange(change("l2 l3")));
  expect(leader.node.status().confState.votersOutgoing).toEqual([1n]);
  leader.tick(2);
  expect(leader.raft.log.lastIndex()).toBe(3n);
});

describe("a new peer", () => {
  test("is probed from the leader's last entry", () => {
    const leader = leaderOf(VOTERS, {}, [2n]);
    leader.propose("x");
    leader.act((raw) => raw.applyConfChange(changeV1("v4")));
    expect(leader.progress(4)).toMatchObject({ nextIdx: 2n, matched: 0n, recentActive: true });
  });

  test("starts at index 1 when the log is empty", () => {
    const node = new TestNode(1n, { voters: [1n] });
    node.act((raw) => raw.applyConfChange(changeV1("v2")));
    expect(node.progress(2).nextIdx).toBe(1n);
  });

  test("gets a snapshot at once if the log is compacted, unlike in raft-rs", () => {
    const storage = new MemoryStorage();
    storage.applySnapshot(snapshotOf(5n, 1n, VOTERS));
    const leader = new TestNode(1n, { storage }).forceLeader();
    leader.settle();
    leader.takeMessages();
    for (const peer of [2, 3]) leader.step(ack(leader, peer, 6n));
    leader.takeMessages();
    storage.compact(6n);
    leader.act((raw) => raw.applyConfChange(changeV1("v4")));
    expect(typesOf(leader.takeMessages().filter(({ to }) => to === 4n))).toEqual(["MsgSnapshot"]);
  });
});

test("waiting for entries to be fetched does not pause a peer", () => {
  const leader = leaderOf(VOTERS, {}, [2n]);
  leader.act((raw) => raw.reportUnreachable(2n));
  leader.propose("x");
  leader.settle();
  leader.storage.triggerLogUnavailable(true);
  leader.step(heartbeatResponse(leader, 2));
  expect(leader.storage.takeGetEntriesContext()).toMatchObject({ to: 2n });
  expect(leader.progress(2)).toMatchObject({ state: "Probe", paused: false });
});

test("a follower awaiting a snapshot commits on a heartbeat and repeats its request", () => {
  const follower = new TestNode(2n, { voters: VOTERS, logTerms: [1n, 1n], commit: 1n, term: 1n });
  follower.step(fromPeer(follower, 1, MessageType.MsgHeartbeat));
  follower.act((raw) => raw.requestSnapshot());
  follower.takeMessages();
  const heartbeat = fromPeer(follower, 1, MessageType.MsgHeartbeat, { commit: 2n, context: bytes("round") });
  follower.step(heartbeat);
  expect(follower.raft.log.committed).toBe(2n);
  expect(follower.takeMessages()).toMatchObject([
    { msgType: MessageType.MsgAppendResponse, requestSnapshot: 2n, commit: 2n },
  ]);
});

test("a read with an empty context completes, unlike in raft-rs", () => {
  const leader = leaderOf(VOTERS, {}, [2n]);
  leader.act((raw) => raw.readIndex(new Uint8Array()));
  const [heartbeat] = ofType(leader.takeMessages(), MessageType.MsgHeartbeat);
  leader.step(heartbeatResponse(leader, 2, { context: heartbeat?.context ?? new Uint8Array() }));
  leader.settle();
  expect(leader.readStates).toEqual([{ index: 1n, requestCtx: new Uint8Array() }]);
});

describe("reads that are confirmed together", () => {
  test("a learner's response does not count towards the quorum", () => {
    const leader = new TestNode(1n, { voters: VOTERS, learners: [4n] }).forceLeader();
    leader.step(ack(leader, 2, 1n));
    leader.takeMessages();
    leader.act((raw) => raw.readIndex(bytes("who?")));
    const [heartbeat] = ofType(leader.takeMessages(), MessageType.MsgHeartbeat);
    const context = heartbeat?.context ?? new Uint8Array();
    leader.step(heartbeatResponse(leader, 4, { context }));
    leader.settle();
    expect(leader.readStates).toEqual([]);
    leader.step(heartbeatResponse(leader, 3, { context }));
    leader.settle();
    expect(leader.readStates).toHaveLength(1);
  });
});

test("a node whose commit index is beyond its log refuses to start", () => {
  const storage = new MemoryStorage();
  storage.setConfState(newConfState({ voters: VOTERS }));
  storage.setHardState(newHardState(1n, 0n, 3n));
  expect(() => new TestNode(1n, { storage })).toThrow(/commit 3 is beyond the end of the log, 0/);
});
