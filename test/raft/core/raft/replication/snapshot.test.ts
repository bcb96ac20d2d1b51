// Catching a peer up with a snapshot (paper §7), on the leader and on the follower.

import { describe, expect, test } from "vitest";
import {
  MemoryStorage,
  type Message,
  MessageType,
  type Snapshot,
} from "../../../../../src/raft/core/index.js";
import { Network } from "../../../../support/network.js";
import { ack, fromPeer, heartbeatResponse, ofType, rejection } from "../../../../support/peer-messages.js";
import { snapshotOf, TestNode } from "../../../../support/test-node.js";

/** Returns the storage of a node in a group of nodes 1 and 2, compacted up to (11, 11). */
function compactedAtEleven(): MemoryStorage {
  const storage = new MemoryStorage();
  storage.applySnapshot(snapshotOf(11n, 11n, [1n, 2n]));
  return storage;
}

/** Returns node 1 as leader in term 12, with a snapshot at 11 and its empty entry at 12. */
function compactedLeader(): TestNode {
  const leader = new TestNode(1n, { storage: compactedAtEleven() }).forceLeader();
  leader.takeMessages();
  return leader;
}

/** Returns the same leader after it has sent peer 2 the snapshot. */
function leaderSendingSnapshot(): TestNode {
  const leader = compactedLeader();
  leader.step(rejection(leader, 2, 11n, 0n));
  expect(leader.progress(2)).toMatchObject({ state: "Snapshot", pendingSnapshot: 11n, matched: 0n });
  leader.takeMessages();
  return leader;
}

const snapshotsIn = (messages: readonly Message[]) => ofType(messages, MessageType.MsgSnapshot);

describe("sending a snapshot", () => {
  test("a peer that lacks compacted entries gets a snapshot", () => {
    const leader = compactedLeader();
    leader.step(rejection(leader, 2, 11n, 0n));
    expect(leader.takeMessages()).toMatchObject([
      { msgType: MessageType.MsgSnapshot, to: 2n, snapshot: { metadata: { index: 11n, term: 11n } } },
    ]);
    expect(leader.progress(2)).toMatchObject({ state: "Snapshot", pendingSnapshot: 11n });
  });

  test("an inactive peer gets no snapshot until it responds", () => {
    const leader = compactedLeader();
    const progress = leader.progress(2);
    progress.nextIdx = 11n;
    progress.resume();
    progress.recentActive = false;
    leader.propose("x");
    expect(leader.takeMessages()).toEqual([]);
    expect(progress.state).toBe("Probe");

    leader.step(heartbeatResponse(leader, 2));
    expect(snapshotsIn(leader.takeMessages())).toHaveLength(1);
  });

  test("nothing else is sent to the peer while a snapshot is in flight", () => {
    const leader = leaderSendingSnapshot();
    leader.propose("x");
    leader.step(heartbeatResponse(leader, 2));
    expect(leader.takeMessages()).toEqual([]);
  });
});

describe("a snapshot in flight", () => {
  test("is resent after a failure report, once the peer responds", () => {
    const leader = leaderSendingSnapshot();
    leader.act((raw) => raw.reportSnapshot(2n, "failure"));
    expect(leader.progress(2)).toMatchObject({
      state: "Probe",
      pendingSnapshot: 0n,
      nextIdx: 1n,
      paused: true,
    });
    leader.propose("x");
    expect(leader.takeMessages()).toEqual([]);
    leader.step(heartbeatResponse(leader, 2));
    expect(snapshotsIn(leader.takeMessages())).toHaveLength(1);
  });

  test("leaves the peer in a paused Probe after a success report", () => {
    const leader = leaderSendingSnapshot();
    leader.act((raw) => raw.reportSnapshot(2n, "finish"));
    expect(leader.progress(2)).toMatchObject({
      state: "Probe",
      pendingSnapshot: 0n,
      nextIdx: 12n,
      paused: true,
    });
    leader.step(ack(leader, 2, 11n));
    expect(leader.progress(2).state).toBe("Replicate");
    expect(leader.takeMessages()).toMatchObject([
      { msgType: MessageType.MsgAppend, index: 11n, entries: [{ index: 12n }] },
    ]);
  });

  test("is completed by the peer's acknowledgement, without a report", () => {
    const leader = leaderSendingSnapshot();
    leader.step(ack(leader, 2, 11n));
    expect(leader.progress(2)).toMatchObject({
      state: "Replicate",
      matched: 11n,
      pendingSnapshot: 0n,
      // The next entry has already been sent.
      nextIdx: 13n,
    });
    const after = leader.node.status();
    leader.act((raw) => raw.reportSnapshot(2n, "finish"));
    expect(leader.node.status()).toEqual(after);
  });
});

describe("a requested snapshot", () => {
  /** Peer 2 is in Replicate and matches index 11, for which it will request a snapshot. */
  function askedLeader(): TestNode {
    const leader = compactedLeader();
    leader.step(ack(leader, 2, 11n));
    leader.takeMessages();
    expect(leader.progress(2).state).toBe("Replicate");
    return leader;
  }

  const request = (leader: TestNode, index: bigint): Message =>
    ack(leader, 2, index, { reject: true, rejectHint: 0n, requestSnapshot: 11n });

  test("can be requested only by a follower that knows its leader", () => {
    const node = new TestNode(1n, { storage: compactedAtEleven() });
    const refused = { accepted: false, reason: "requestSnapshotDropped" };
    expect(node.act((raw) => raw.requestSnapshot())).toEqual(refused);
    node.forceLeader();
    expect(node.act((raw) => raw.requestSnapshot())).toEqual(refused);
  });

  test("is not sent for a stale request", () => {
    const leader = askedLeader();
    leader.step(request(leader, 9n));
    expect(leader.progress(2).state).toBe("Replicate");
    expect(leader.takeMessages()).toEqual([]);
  });

  test("is completed by a success report, not by old acknowledgements", () => {
    const leader = askedLeader();
    leader.step(request(leader, 11n));
    const onItsWay = { state: "Snapshot", pendingSnapshot: 11n, nextIdx: 12n };
    expect(leader.progress(2)).toMatchObject(onItsWay);
    expect(snapshotsIn(leader.takeMessages())).toMatchObject([{ snapshot: { metadata: { index: 11n } } }]);

    leader.step(ack(leader, 2, 11n));
    leader.step(heartbeatResponse(leader, 2));
    expect(leader.progress(2)).toMatchObject(onItsWay);
    expect(leader.takeMessages()).toEqual([]);

    leader.act((raw) => raw.reportSnapshot(2n, "finish"));
    expect(leader.progress(2)).toMatchObject({
      state: "Probe",
      pendingSnapshot: 0n,
      pendingRequestSnapshot: 0n,
      nextIdx: 12n,
      paused: true,
    });
  });
});

describe("a follower that receives a snapshot", () => {
  const snapshot = snapshotOf(11n, 11n, [1n, 2n, 3n]);
  const given = (node: TestNode, what: Snapshot, term = 12n): Message =>
    fromPeer(node, 1, MessageType.MsgSnapshot, { term, snapshot: what });

  test("adopts its index, term and membership, and learns the leader", () => {
    const node = new TestNode(2n, { voters: [1n, 2n] });
    node.step(given(node, snapshot));
    expect(node.leader).toBe(1n);
    const [response] = node.takeMessages();
    expect(response).toMatchObject({ msgType: MessageType.MsgAppendResponse, index: 11n, reject: false });
    expect(node.node.status()).toMatchObject({
      firstIndex: 12n,
      lastIndex: 11n,
      confState: { voters: [1n, 2n, 3n] },
    });
    expect(node.raft.log.term(11n)).toBe(11n);
    expect(node.raft.log.committed).toBe(11n);
  });

  test("resets its election timer, also within the same term", () => {
    const node = new TestNode(2n, { voters: [1n, 2n], term: 12n });
    node.tick(9);
    node.step(given(node, snapshot));
    expect(node.leader).toBe(1n);
    node.takeMessages();
    node.tick(9);
    expect(node.role).toBe("follower");
    node.tick();
    expect(node.role).toBe("candidate");
  });

  test("ignores a duplicate and responds with its index", () => {
    const node = new TestNode(2n, { voters: [1n, 2n] });
    node.step(given(node, snapshot));
    node.takeMessages();
    const before = node.node.status();
    node.step(given(node, snapshot));
    expect(node.takeMessages()).toMatchObject([{ msgType: MessageType.MsgAppendResponse, index: 11n }]);
    expect(node.node.status()).toEqual(before);
    expect(node.trace.at(-1)).toMatchObject({ type: "snapshotIgnored", because: "alreadyInLog" });
  });

  test.each([
    { index: 0n, committed: 1n, because: "behindCommit", why: "it is before the commit index" },
    { index: 1n, committed: 1n, because: "alreadyInLog", why: "it is at the commit index" },
    { index: 2n, committed: 2n, because: "alreadyInLog", why: "the log already has all its entries" },
  ])(
    "keeps its log and commits $committed for a snapshot at $index: $why",
    ({ index, committed, because }) => {
      const node = new TestNode(2n, { voters: [1n, 2n], logTerms: [1n, 1n, 1n], commit: 1n });
      node.step(given(node, snapshotOf(index, 1n, [1n, 2n]), 1n));
      expect(node.raft.log.committed).toBe(committed);
      expect(node.logSummary()).toEqual(["1/1", "2/1", "3/1"]);
      expect(node.trace.at(-1)).toMatchObject({ type: "snapshotIgnored", because });
      expect(node.takeMessages()).toMatchObject([{ index: committed, reject: false }]);
    },
  );
});

describe("catching up", () => {
  test("a peer that was away long gets the snapshot, then the later entries", () => {
    const network = Network.ofSize(3);
    network.campaign(1);
    network.isolate(3);
    for (let count = 0; count < 100; count += 1) network.propose(1, `${count}`);
    const leader = network.node(1);
    leader.storage.compact(leader.raft.log.applied);
    expect(leader.raft.log.firstIndex()).toBe(102n);

    network.heal();
    network.tick();
    network.propose(1, "behind it");
    const behind = network.node(3);
    expect(behind.raft.log.firstIndex()).toBe(102n);
    expect(behind.raft.log.committed).toBe(leader.raft.log.committed);
    expect(behind.committedData()).toEqual(["behind it"]);
  });

  test.each([{ preVote: false }, { preVote: true }])(
    "a blank peer gets the bootstrap membership by snapshot, pre-vote $preVote",
    ({ preVote }) => {
      const config = { preVote };
      const network = Network.of([
        new TestNode(1n, { storage: MemoryStorage.withConfState({ voters: [1n, 2n] }), config }),
        new TestNode(2n, { config }),
      ]);
      network.campaign(1);
      const blank = network.node(2);
      expect([blank.raft.log.firstIndex(), blank.raft.log.lastIndex()]).toEqual([2n, 2n]);
      expect(blank.node.status().confState.voters).toEqual([1n, 2n]);
    },
  );
});
