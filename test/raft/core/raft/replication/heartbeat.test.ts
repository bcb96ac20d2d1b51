// A heartbeat carries no entries and promises nothing. Its response shows that a peer is alive.

import { describe, expect, test } from "vitest";
import { MemoryStorage, MessageType, newMessage } from "../../../../../src/raft/core/index.js";
import { ack, fromPeer, heartbeatResponse, ofType, rejection } from "../../../../support/peer-messages.js";
import { snapshotOf, TestNode } from "../../../../support/test-node.js";

const VOTERS = [1n, 2n, 3n];

describe("a heartbeat", () => {
  test("carries no log position, and a commit index capped at the peer's match", () => {
    const storage = new MemoryStorage();
    storage.applySnapshot(snapshotOf(1000n, 1n, VOTERS));
    const leader = new TestNode(1n, { storage }).forceLeader();
    for (let count = 0; count < 10; count += 1) leader.propose("x");
    leader.settle();
    // Peer 3 has everything, which commits it; peer 2 is known to have the first five.
    leader.step(ack(leader, 3, 1011n));
    leader.step(ack(leader, 2, 1005n));
    expect(leader.raft.log.committed).toBe(1011n);
    leader.takeMessages();

    leader.act((raw) => raw.ping());
    const plain = { msgType: MessageType.MsgHeartbeat, index: 0n, logTerm: 0n, entries: [] };
    expect(leader.takeMessages()).toMatchObject([
      { ...plain, to: 2n, commit: 1005n },
      { ...plain, to: 3n, commit: 1011n },
    ]);
  });

  test.each([
    { role: "leader", beats: 2 },
    { role: "candidate", beats: 0 },
    { role: "follower", beats: 0 },
  ] as const)("triggered on a $role produces $beats messages", ({ role, beats }) => {
    const node = new TestNode(1n, { voters: VOTERS, logTerms: [0n, 1n], term: 1n });
    if (role === "leader") node.forceLeader();
    if (role === "candidate") node.forceCandidate();
    node.takeMessages();
    node.step(newMessage(MessageType.MsgBeat, 1n, { from: 1n }));
    node.act((raw) => raw.ping());
    // MsgBeat and ping() each trigger one round.
    expect(ofType(node.takeMessages(), MessageType.MsgHeartbeat)).toHaveLength(2 * beats);
  });
});

describe("a follower that receives a heartbeat", () => {
  const follower = () => new TestNode(1n, { voters: [1n, 2n], logTerms: [1n, 2n, 3n], term: 3n, commit: 2n });

  test.each([
    { leaderCommit: 3n, committed: 3n },
    { leaderCommit: 1n, committed: 2n },
  ])("with commit index $leaderCommit ends at $committed", ({ leaderCommit, committed }) => {
    const node = follower();
    node.step(fromPeer(node, 2, MessageType.MsgHeartbeat, { commit: leaderCommit }));
    expect(node.raft.log.committed).toBe(committed);
    expect(node.takeMessages()).toMatchObject([
      { msgType: MessageType.MsgHeartbeatResponse, to: 2n, commit: committed },
    ]);
    expect(node.leader).toBe(2n);
  });

  test("echoes the context without waiting for its disk", () => {
    const node = follower();
    node.step(fromPeer(node, 2, MessageType.MsgHeartbeat, { context: Uint8Array.of(7) }));
    const { messages, persistedMessages } = node.node.ready();
    expect(messages).toMatchObject([
      { msgType: MessageType.MsgHeartbeatResponse, context: Uint8Array.of(7) },
    ]);
    expect(persistedMessages).toEqual([]);
  });
});

describe("a heartbeat response", () => {
  test("makes the leader resend missing entries until they are acknowledged", () => {
    const leader = new TestNode(1n, { voters: [1n, 2n], logTerms: [1n, 2n, 3n] }).forceLeader();
    leader.takeMessages();
    for (const attempt of [1, 2]) {
      leader.step(heartbeatResponse(leader, 2));
      expect(leader.takeMessages(), `attempt ${attempt}`).toMatchObject([
        { msgType: MessageType.MsgAppend, index: 3n, entries: [{ index: 4n }] },
      ]);
    }
    leader.step(ack(leader, 2, 4n));
    leader.takeMessages();
    leader.step(heartbeatResponse(leader, 2));
    expect(leader.takeMessages()).toEqual([]);
  });
});

describe("with emptyProbeRetries, a heartbeat response", () => {
  /** Returns a leader whose probe with the entries after `index` is in flight. Entry 4 begins its term, and entry 5 has data. */
  function probing(index = 2n): TestNode {
    const config = { emptyProbeRetries: true };
    const leader = new TestNode(1n, { voters: [1n, 2n], logTerms: [1n, 1n, 1n], config }).forceLeader();
    leader.propose("x");
    leader.step(heartbeatResponse(leader, 2));
    if (index < 3n) leader.step(rejection(leader, 2, 3n, index));
    leader.takeMessages();
    return leader;
  }

  test.each([
    { index: 2n, entries: [] },
    { index: 3n, entries: [{ index: 4n }] },
  ])("repeats a probe after $index with only the entry that begins a term", ({ index, entries }) => {
    const leader = probing(index);
    for (const attempt of [1, 2]) {
      leader.step(heartbeatResponse(leader, 2));
      leader.propose("x");
      expect(leader.takeMessages(), `attempt ${attempt}`).toMatchObject([
        { msgType: MessageType.MsgAppend, index, logTerm: 1n, entries },
      ]);
    }
  });

  test.each([
    { reaction: "accepts", respond: (leader: TestNode) => ack(leader, 2, 2n), sent: [3n, 4n, 5n] },
    {
      reaction: "rejects",
      respond: (leader: TestNode) => rejection(leader, 2, 2n, 1n),
      sent: [2n, 3n, 4n, 5n],
    },
  ])("gets the entries of a lost probe sent once if the peer $reaction its retries", ({ respond, sent }) => {
    const leader = probing();
    leader.step(heartbeatResponse(leader, 2));
    leader.step(heartbeatResponse(leader, 2));
    leader.step(respond(leader));
    leader.step(respond(leader));
    expect(leader.takeMessages().flatMap(({ entries }) => entries.map(({ index }) => index))).toEqual(sent);
  });

  test("sends a snapshot again that has failed", () => {
    const storage = new MemoryStorage();
    storage.applySnapshot(snapshotOf(10n, 1n, VOTERS));
    const leader = new TestNode(1n, { storage, config: { emptyProbeRetries: true } }).forceLeader();
    leader.step(heartbeatResponse(leader, 2));
    leader.step(rejection(leader, 2, 10n, 0n));
    expect(ofType(leader.takeMessages(), MessageType.MsgSnapshot)).toHaveLength(1);
    leader.act((raw) => raw.reportSnapshot(2n, "failure"));
    leader.step(heartbeatResponse(leader, 2));
    expect(leader.takeMessages()).toMatchObject([{ msgType: MessageType.MsgSnapshot }]);
  });
});
