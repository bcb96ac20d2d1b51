// Regression tests for past or present snapshot bugs in raft-rs, etcd/raft and OpenRaft.

import { describe, expect, test } from "vitest";
import { MessageType, newMessage, newNormalEntry } from "../../../../src/raft/core/index.js";
import { ack, fromPeer, heartbeatResponse, ofType } from "../../../support/peer-messages.js";
import { snapshotOf, TestNode } from "../../../support/test-node.js";

const VOTERS = [1n, 2n, 3n];

/** Follower 2 of leader 1 in term 1, with entries 1 to `last` and the first `commit` of them committed. */
function follower(last: number, commit: bigint, autoApply = true): TestNode {
  const logTerms = Array.from({ length: last }, () => 1n);
  const node = new TestNode(2n, { voters: VOTERS, logTerms, commit, term: 1n, autoApply });
  node.step(newMessage(MessageType.MsgHeartbeat, 2n, { from: 1n, term: 1n }));
  node.takeMessages();
  return node;
}

/** Delivers a snapshot that ends at (index, 1) from leader 1 to node 2. */
function receive(node: TestNode, index: bigint): void {
  const snapshot = snapshotOf(index, 1n, VOTERS);
  node.step(newMessage(MessageType.MsgSnapshot, 2n, { from: 1n, term: 1n, snapshot }));
}

test("an acknowledgement below the pending snapshot resumes replication from the log", () => {
  const leader = new TestNode(1n, { voters: VOTERS, logTerms: [1n, 1n, 1n, 1n], commit: 4n }).forceLeader();
  leader.takeMessages();
  leader.step(ack(leader, 3, 5n));
  leader.takeMessages();
  leader.storage.compact(3n);
  leader.step(ack(leader, 2, 4n, { reject: true }));
  leader.takeMessages();
  expect(leader.progress(2)).toMatchObject({ state: "Snapshot", pendingSnapshot: 5n });

  leader.step(ack(leader, 2, 3n));
  expect(leader.progress(2)).toMatchObject({ state: "Replicate", matched: 3n });
  expect(leader.takeMessages()).toMatchObject([{ msgType: MessageType.MsgAppend, to: 2n, index: 3n }]);
});

test("a requested snapshot is sent once, even if it is acknowledged before the report", () => {
  const leader = new TestNode(1n, { voters: VOTERS }).forceLeader();
  leader.propose("x");
  leader.takeMessages();
  leader.step(ack(leader, 2, 1n));
  leader.step(ack(leader, 3, 2n));
  leader.takeMessages();
  const request = { reject: true, rejectHint: 1n, logTerm: 1n, requestSnapshot: 1n };
  leader.step(ack(leader, 2, 1n, request));
  expect(ofType(leader.takeMessages(), MessageType.MsgSnapshot)).toHaveLength(1);

  leader.step(ack(leader, 2, 2n));
  leader.act((raw) => raw.reportSnapshot(2n, "finish"));
  leader.step(heartbeatResponse(leader, 2));
  leader.propose("x");
  const sent = leader.takeMessages().filter(({ to }) => to === 2n);
  expect(sent.map(({ msgType }) => MessageType[msgType])).toContain("MsgAppend");
  expect(ofType(sent, MessageType.MsgSnapshot)).toEqual([]);
});

describe("a snapshot request", () => {
  test("is dropped while the log has no entry of the current term", () => {
    const node = follower(2, 1n);
    node.step(newMessage(MessageType.MsgHeartbeat, 2n, { from: 3n, term: 2n }));
    node.takeMessages();
    expect(node.act((raw) => raw.requestSnapshot())).toEqual({
      accepted: false,
      reason: "requestSnapshotDropped",
    });
    expect(node.takeMessages()).toEqual([]);
  });

  test("carries the follower's last index and term", () => {
    const node = follower(2, 2n);
    node.act((raw) => raw.requestSnapshot());
    expect(node.takeMessages()).toMatchObject([
      { to: 1n, reject: true, requestSnapshot: 2n, rejectHint: 2n, logTerm: 1n, index: 2n },
    ]);
  });

  test("waits until the whole log is committed, and blocks new entries meanwhile", () => {
    const node = follower(2, 1n);
    expect(node.act((raw) => raw.requestSnapshot())).toEqual({ accepted: true });
    expect(node.takeMessages()).toEqual([]);
    node.step(newMessage(MessageType.MsgHeartbeat, 2n, { from: 1n, term: 1n, commit: 1n }));
    expect(node.takeMessages()).toMatchObject([{ msgType: MessageType.MsgHeartbeatResponse, commit: 1n }]);
    const append = (index: bigint, commit: bigint): void => {
      const entries = [newNormalEntry(1n, index + 1n)];
      node.step(
        newMessage(MessageType.MsgAppend, 2n, { from: 1n, term: 1n, index, logTerm: 1n, commit, entries }),
      );
    };
    for (const index of [2n, 5n]) {
      append(index, 1n);
      expect(node.takeMessages()).toMatchObject([{ reject: false, index: 2n, commit: 1n }]);
    }
    append(5n, 4n);
    expect(node.takeMessages()).toMatchObject([{ reject: true, requestSnapshot: 2n, index: 2n, commit: 2n }]);
    expect(node.raft.log.lastIndex()).toBe(2n);
  });
});

describe("the persisted index", () => {
  test("falls back to the commit index until a snapshot is written", () => {
    const node = follower(5, 3n);
    expect(node.raft.log.persisted).toBe(5n);
    receive(node, 8n);
    expect(node.raft.log.persisted).toBe(3n);
    const ready = node.node.ready();
    node.storage.applySnapshot(snapshotOf(8n, 1n, VOTERS));
    node.act((raw) => raw.advanceAppendAsync(ready));
    expect(node.raft.log.persisted).toBe(3n);
    node.act((raw) => raw.onPersistReady(ready.number));
    expect(node.raft.log.persisted).toBe(8n);
  });

  test("advances to an older snapshot while a newer one is pending", () => {
    const node = follower(2, 1n);
    receive(node, 5n);
    const older = node.node.ready();
    node.storage.applySnapshot(snapshotOf(5n, 1n, VOTERS));
    node.act((raw) => raw.advanceAppendAsync(older));
    receive(node, 9n);
    const newer = node.node.ready();
    node.act((raw) => raw.onPersistReady(older.number));
    expect(node.raft.log.persisted).toBe(5n);
    node.storage.applySnapshot(snapshotOf(9n, 1n, VOTERS));
    node.act((raw) => raw.advanceAppendAsync(newer));
    node.act((raw) => raw.onPersistReady(newer.number));
    expect(node.raft.log.persisted).toBe(9n);
  });
});

test("committed entries after a snapshot are returned only once it is applied", () => {
  const node = follower(2, 2n, false);
  node.settle();
  node.applyCommitted();
  receive(node, 5n);
  const entries = [newNormalEntry(1n, 6n), newNormalEntry(1n, 7n)];
  node.step(fromPeer(node, 1, MessageType.MsgAppend, { index: 5n, logTerm: 1n, entries, commit: 7n }));
  const ready = node.node.ready();
  expect([ready.snapshot?.metadata?.index, ready.entries.length, ready.committedEntries]).toEqual([
    5n,
    2,
    [],
  ]);
  node.storage.applySnapshot(snapshotOf(5n, 1n, VOTERS));
  node.storage.append(ready.entries);
  expect(node.act((raw) => raw.advanceAppend(ready)).committedEntries).toEqual([]);
  expect(node.node.ready().committedEntries).toEqual([]);
  node.act((raw) => raw.advanceApplyTo(5n));
  expect(node.node.ready().committedEntries.map(({ index }) => index)).toEqual([6n, 7n]);
});
