// Regression tests for past or present replication and flow control bugs in raft-rs, etcd/raft and OpenRaft.

import { describe, expect, test } from "vitest";
import {
  type Message,
  MessageType,
  newMessage,
  newNormalEntry,
  StorageError,
} from "../../../../src/raft/core/index.js";
import { entriesAt } from "../../../support/entries.js";
import { Network } from "../../../support/network.js";
import { ack, heartbeatResponse, leaderOf, ofType, rejection } from "../../../support/peer-messages.js";
import { TestNode } from "../../../support/test-node.js";

const VOTERS = [1n, 2n, 3n];

function appendsTo(peer: bigint, messages: readonly Message[]): Message[] {
  return ofType(messages, MessageType.MsgAppend).filter(({ to }) => to === peer);
}

test("a caught-up peer that was reported unreachable replicates again after its next heartbeat", () => {
  const leader = leaderOf(VOTERS, {}, [2n]);
  leader.act((raw) => raw.reportUnreachable(2n));
  expect(leader.progress(2).state).toBe("Probe");
  leader.step(heartbeatResponse(leader, 2));
  expect(appendsTo(2n, leader.takeMessages())).toMatchObject([{ index: 1n, entries: [] }]);
  leader.step(ack(leader, 2, 1n));
  expect(leader.progress(2).state).toBe("Replicate");
});

test("heartbeat responses do not add entries to a full inflight window", () => {
  const leader = leaderOf([1n, 2n], { maxInflightMsgs: 2 }, [2n]);
  for (let count = 0; count < 6; count += 1) leader.propose("x");
  expect(appendsTo(2n, leader.takeMessages()).filter(({ entries }) => entries.length > 0)).toHaveLength(2);
  for (let beat = 0; beat < 20; beat += 1) {
    leader.step(heartbeatResponse(leader, 2));
    for (const { entries } of appendsTo(2n, leader.takeMessages())) expect(entries).toEqual([]);
  }
  expect(leader.progress(2).inflights.count).toBe(2);
});

describe("an unknown term", () => {
  const log = { voters: VOTERS, logTerms: [1n, 1n, 1n], commit: 2n, term: 1n };

  test("term() throws instead of returning 0", () => {
    const node = new TestNode(2n, log);
    node.storage.compact(2n);
    expect(() => node.raft.log.term(4n)).toThrow(StorageError);
    expect(() => node.raft.log.term(1n)).toThrow(StorageError);
    expect(node.raft.log.term(2n)).toBe(1n);
  });

  test("an append beyond the log with log term 0 is rejected", () => {
    const node = new TestNode(2n, log);
    const entries = entriesAt(8n, 1n);
    node.step(newMessage(MessageType.MsgAppend, 2n, { from: 1n, term: 1n, index: 7n, entries }));
    expect(node.takeMessages()).toMatchObject([{ reject: true, index: 7n }]);
    expect(node.raft.log.lastIndex()).toBe(3n);
  });

  test("a probe at the compaction point is accepted", () => {
    const node = new TestNode(2n, log);
    node.storage.compact(2n);
    const entries = entriesAt(3n, 1n);
    node.step(newMessage(MessageType.MsgAppend, 2n, { from: 1n, term: 1n, index: 2n, logTerm: 1n, entries }));
    expect(node.takeMessages()).toMatchObject([{ reject: false, index: 3n }]);
  });

  test("the leader sends a snapshot when the previous entry is compacted", () => {
    const leader = leaderOf(VOTERS, { maxInflightMsgs: 1 }, [2n]);
    for (let count = 0; count < 4; count += 1) leader.propose("x");
    leader.takeMessages();
    leader.step(ack(leader, 3, 5n));
    leader.takeMessages();
    // Peer 2 is throttled at entry 2, and entries up to 5 are compacted.
    leader.storage.compact(5n);
    leader.step(heartbeatResponse(leader, 2));
    const [sent, ...more] = leader.takeMessages().filter(({ to }) => to === 2n);
    expect(sent).toMatchObject({ msgType: MessageType.MsgSnapshot, snapshot: { metadata: { index: 5n } } });
    expect(more).toEqual([]);
  });
});

describe("a peer's next index", () => {
  test("stays above the matched index after a late rejection", () => {
    const leader = leaderOf([1n, 2n], {}, [2n]);
    leader.propose("x");
    leader.takeMessages();
    leader.step(ack(leader, 2, 2n));
    leader.act((raw) => raw.reportUnreachable(2n));
    leader.step(rejection(leader, 2, 2n, 0n));
    expect(leader.progress(2)).toMatchObject({ matched: 2n, nextIdx: 3n });
  });

  test("follows the snapshot while one is in flight", () => {
    const leader = leaderOf(VOTERS, {}, [2n]);
    leader.storage.compact(1n);
    leader.progress(3).recentActive = true;
    leader.step(rejection(leader, 3, 1n, 0n));
    leader.step(rejection(leader, 3, 0n, 0n));
    expect(leader.progress(3)).toMatchObject({ state: "Snapshot", pendingSnapshot: 1n, nextIdx: 2n });
  });
});

describe("malformed appends", () => {
  test.each([
    { what: "a gap after the previous entry", indexes: [4n, 5n], terms: [1n, 1n] },
    { what: "a gap between two entries", indexes: [3n, 5n], terms: [1n, 1n] },
    { what: "an entry whose index is too low", indexes: [1n, 2n], terms: [1n, 1n] },
    { what: "a decreasing term", indexes: [3n, 4n], terms: [2n, 1n] },
    { what: "an entry from a future term", indexes: [3n], terms: [9n] },
  ])("an append with $what is ignored entirely", ({ indexes, terms }) => {
    const node = new TestNode(2n, { voters: VOTERS, logTerms: [1n, 1n], term: 2n });
    const entries = indexes.map((index, position) => newNormalEntry(terms[position] ?? 0n, index));
    const append = { from: 1n, term: 2n, index: 2n, logTerm: 1n, commit: 4n, entries };
    node.act((raw) => raw.step(newMessage(MessageType.MsgAppend, 2n, append)));
    expect(node.takeMessages()).toEqual([]);
    expect(node.logSummary()).toEqual(["1/1", "2/1"]);
    expect(node.trace.at(-1)).toMatchObject({ type: "messageIgnored", reason: "malformed" });
  });
});

test("a new leader's empty entry does not count towards the uncommitted size", () => {
  const leader = new TestNode(1n, { voters: [1n, 2n], config: { maxSizePerMsg: 0, maxUncommittedSize: 4 } });
  leader.forceLeader();
  const uncommitted = (): number | undefined =>
    leader.raft.role.kind === "leader" ? leader.raft.role.uncommitted.bytes : undefined;
  expect(uncommitted()).toBe(0);
  leader.propose("1234");
  leader.takeMessages();
  leader.step(ack(leader, 2, 1n));
  leader.settle();
  expect(uncommitted()).toBe(4);
  expect(leader.propose("5")).toEqual({ accepted: false, reason: "uncommittedLimit" });
});

describe("OpenRaft", () => {
  test("a late duplicate append does not truncate later entries", () => {
    const node = new TestNode(2n, { voters: VOTERS, logTerms: [1n, 1n, 1n, 1n], commit: 2n, term: 1n });
    const entries = entriesAt(3n, 1n);
    node.step(newMessage(MessageType.MsgAppend, 2n, { from: 1n, term: 1n, index: 2n, logTerm: 1n, entries }));
    expect(node.logSummary()).toEqual(["1/1", "2/1", "3/1", "4/1"]);
    expect(node.takeMessages()).toMatchObject([{ reject: false, index: 3n }]);
  });

  test("an empty append is rejected when the previous entry differs", () => {
    const node = new TestNode(2n, { voters: VOTERS, logTerms: [1n, 1n, 1n], commit: 1n, term: 2n });
    const append = { from: 1n, term: 2n, index: 3n, logTerm: 2n, commit: 3n };
    node.step(newMessage(MessageType.MsgAppend, 2n, append));
    expect(node.takeMessages()).toMatchObject([{ reject: true }]);
    expect(node.raft.log.committed).toBe(1n);
  });

  test("divergent logs converge on the leader's without a proposal", () => {
    const nodes = [
      { terms: [1n, 2n, 2n], id: 1n },
      { terms: [1n, 1n, 1n], id: 2n },
      { terms: [1n], id: 3n },
    ].map(({ terms, id }) => new TestNode(id, { voters: VOTERS, logTerms: terms, term: 2n }));
    const network = Network.of(nodes);
    network.campaign(1);
    network.tick(2);
    expect(network.nodes.map((node) => node.logSummary())).toEqual(
      Array(3).fill(["1/1", "2/2", "3/2", "4/3"]),
    );
  });
});
