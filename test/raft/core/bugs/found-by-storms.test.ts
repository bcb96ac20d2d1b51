// Minimal reproductions of bugs that the random storms (test/raft/core/raft/storm.costly.test.ts) found in this core. raft-rs has the third
// to fifth too.

import { describe, expect, test } from "vitest";
import {
  MemoryStorage,
  MessageType,
  newConfState,
  newHardState,
  newMessage,
  newNormalEntry,
} from "../../../../src/raft/core/index.js";
import { entriesAt } from "../../../support/entries.js";
import { Network } from "../../../support/network.js";
import { ofType } from "../../../support/peer-messages.js";
import { snapshotOf, TestNode } from "../../../support/test-node.js";

const VOTERS = [1n, 2n, 3n];

test("later messages are not added to a Ready that was taken empty", () => {
  const node = new TestNode(1n, { voters: VOTERS, config: { preVote: true } });
  const before = node.node.ready();
  expect([before.messages, before.persistedMessages, before.readStates]).toEqual([[], [], []]);
  node.act((raw) => raw.campaign());
  node.step(newMessage(MessageType.MsgRequestVote, 1n, { from: 2n, term: 5n, index: 9n, logTerm: 4n }));
  expect([before.messages, before.persistedMessages]).toEqual([[], []]);
  const after = node.node.ready();
  expect(after.messages).toHaveLength(2);
  expect(after.persistedMessages).toHaveLength(1);
});

test("a node starts with its applied index ahead of the stored commit index", () => {
  const storage = new MemoryStorage();
  storage.append(entriesAt(1n, 1n, 1n, 1n));
  storage.setConfState(newConfState({ voters: VOTERS }));
  storage.setHardState(newHardState(1n, 0n, 1n));
  const node = new TestNode(1n, { storage, config: { applied: 3n } });
  expect([node.raft.log.applied, node.raft.log.committed]).toEqual([3n, 3n]);
  // The first Ready carries the commit index that is not stored yet.
  expect(node.node.ready()).toMatchObject({ hardState: { commit: 3n }, committedEntries: [] });

  storage.compact(2n);
  expect(new TestNode(1n, { storage, config: { applied: 2n } }).raft.log.committed).toBe(2n);
});

describe("a snapshot request from a follower that every quorum needs", () => {
  /** Both nodes have entry 2, and follower 2 requested a snapshot up to it before it was committed. */
  function stuckAtTwo(): Network {
    const network = Network.ofSize(2);
    network.campaign(1);
    network.ignore(MessageType.MsgAppendResponse);
    network.propose(1, "x");
    network.node(2).act((raw) => raw.requestSnapshot());
    network.settle();
    network.heal();
    return network;
  }

  test("the request counts as an acknowledgement, so the snapshot can be created", () => {
    const network = stuckAtTwo();
    expect(network.node(1).raft.log.committed).toBe(1n);
    network.tick(3);
    expect(network.node(1).raft.log.committed).toBe(2n);
    expect(ofType(network.delivered, MessageType.MsgSnapshot)).toHaveLength(1);
    network.node(1).act((raw) => raw.reportSnapshot(2n, "finish"));
    network.tick(2);
    network.propose(1, "y");
    expect(network.node(2).committedData()).toContain("y");
  });

  // raft-rs and older versions of this project do not count a request as an acknowledgement.
  test("the follower requests only committed entries, so other implementations can serve it", () => {
    const network = stuckAtTwo();
    const leader = network.node(1);
    network.filter(({ requestSnapshot }) => requestSnapshot <= leader.raft.log.committed);
    network.tick(3);
    expect(leader.raft.log.committed).toBe(2n);
    expect(ofType(network.delivered, MessageType.MsgSnapshot)).toHaveLength(1);
  });

  test("the follower accepts a new leader's appends before it repeats the request", () => {
    const follower = new TestNode(2n, { voters: VOTERS, logTerms: [1n, 1n], commit: 1n, term: 1n });
    follower.step(newMessage(MessageType.MsgHeartbeat, 2n, { from: 1n, term: 1n }));
    follower.act((raw) => raw.requestSnapshot());
    follower.takeMessages();

    const append = { from: 3n, term: 2n, index: 2n, logTerm: 1n, entries: entriesAt(3n, 2n) };
    follower.step(newMessage(MessageType.MsgAppend, 2n, append));
    expect(follower.takeMessages()).toMatchObject([{ to: 3n, reject: false, index: 3n }]);
    follower.step(newMessage(MessageType.MsgHeartbeat, 2n, { from: 3n, term: 2n, commit: 3n }));
    expect(follower.takeMessages()).toMatchObject([{ to: 3n, reject: true, requestSnapshot: 3n }]);
  });
});

test("a snapshot older than the requested one does not replace the follower's log", () => {
  const follower = new TestNode(2n, { voters: VOTERS, logTerms: [1n, 1n, 1n, 1n], commit: 1n, term: 1n });
  follower.step(newMessage(MessageType.MsgHeartbeat, 2n, { from: 1n, term: 1n }));
  follower.act((raw) => raw.requestSnapshot());
  follower.takeMessages();
  const receive = (index: bigint): void => {
    const snapshot = snapshotOf(index, 1n, VOTERS);
    follower.step(newMessage(MessageType.MsgSnapshot, 2n, { from: 1n, term: 1n, snapshot }));
    follower.settle();
  };
  // Restoring it would lose the acknowledged entries 3 and 4.
  receive(2n);
  expect([follower.raft.log.lastIndex(), follower.raft.log.committed]).toEqual([4n, 2n]);
  receive(4n);
  expect(follower.logSummary()).toEqual([]);
  expect(follower.raft.log.lastIndex()).toBe(4n);
});

test("a MemoryStorage snapshot ends at the applied index, not the commit index", () => {
  const storage = new MemoryStorage();
  storage.append([newNormalEntry(1n, 1n), newNormalEntry(1n, 2n), newNormalEntry(1n, 3n)]);
  storage.setHardState(newHardState(1n, 0n, 3n));
  // Entry 3 removes node 3 and is not applied yet.
  storage.setConfState(newConfState({ voters: VOTERS }));
  storage.setApplied(2n);
  expect(storage.snapshot(0n, 2n).metadata).toMatchObject({ index: 2n, confState: { voters: VOTERS } });
});
