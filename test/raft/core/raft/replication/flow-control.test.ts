// A leader limits unacknowledged appends by a window of messages and bytes, which only acknowledgements free. The test plays the
// peers.

import { describe, expect, test } from "vitest";
import { type Message, MessageType } from "../../../../../src/raft/core/index.js";
import { ack, heartbeatResponse, leaderOf, ofType, rejection } from "../../../../support/peer-messages.js";
import { TestNode } from "../../../../support/test-node.js";

const WINDOW = 256;

const appendsOf = (leader: TestNode): Message[] => ofType(leader.takeMessages(), MessageType.MsgAppend);

/** Proposes until the window of peer 2 is full: `WINDOW` messages of one entry each, from index 2 on. */
function fill(leader: TestNode): void {
  for (let count = 0; count < WINDOW; count += 1) {
    leader.propose("x");
    expect(appendsOf(leader)).toHaveLength(1);
  }
  expect(leader.progress(2).inflights.full()).toBe(true);
}

describe("a full window", () => {
  test("blocks further appends", () => {
    const leader = leaderOf([1n, 2n]);
    fill(leader);
    for (let count = 0; count < 10; count += 1) {
      leader.propose("x");
      expect(appendsOf(leader)).toEqual([]);
    }
  });

  test("advances on new acknowledgements, but not on stale ones", () => {
    const leader = leaderOf([1n, 2n]);
    fill(leader);
    for (let index = 2n; index < 40n; index += 1n) {
      leader.step(ack(leader, 2, index));
      expect(leader.progress(2).inflights.full()).toBe(false);
      appendsOf(leader);
      leader.propose("x");
      expect(appendsOf(leader)).toHaveLength(1);
      expect(leader.progress(2).inflights.full()).toBe(true);
      for (let late = 0n; late < index; late += 1n) {
        leader.step(ack(leader, 2, late));
        expect(leader.progress(2).inflights.full()).toBe(true);
      }
      leader.takeMessages();
    }
  });

  // In raft-rs each response frees a slot, so a stuck peer is sent entries without limit.
  test("stays full on a heartbeat response, which triggers one empty append", () => {
    const leader = leaderOf([1n, 2n]);
    fill(leader);
    leader.propose("x");
    for (let round = 0; round < 5; round += 1) {
      leader.step(heartbeatResponse(leader, 2));
      expect(appendsOf(leader)).toMatchObject([{ index: 257n, entries: [] }]);
      expect(leader.progress(2).inflights.count).toBe(WINDOW);
      leader.propose("x");
      expect(appendsOf(leader)).toEqual([]);
    }
    // The peer rejects the empty append, which reveals the lost entries.
    leader.step(ack(leader, 2, 257n, { reject: true, rejectHint: 1n }));
    expect(leader.progress(2)).toMatchObject({ state: "Probe", matched: 1n, nextIdx: 2n });
    expect(appendsOf(leader)).toMatchObject([{ index: 1n }]);
  });
});

test("a leader sends one probe, then a full window, then the rest", () => {
  const leader = new TestNode(1n, {
    voters: [1n, 2n],
    config: { maxInflightMsgs: 3, maxSizePerMsg: 2048 },
  }).forceLeader();
  leader.takeMessages();
  leader.progress(2).resume();
  const kilobyte = "a".repeat(1000);
  for (let count = 0; count < 10; count += 1) leader.propose(kilobyte);
  const sizesOf = (messages: readonly Message[]) =>
    messages.map(({ entries }) => entries.map(({ data }) => data.length));

  // The probe holds the leader's empty entry and the first proposal. The others came while it was in flight.
  expect(sizesOf(appendsOf(leader))).toEqual([[0, 1000]]);
  leader.step(ack(leader, 2, 2n));
  const window = appendsOf(leader);
  expect(sizesOf(window)).toEqual([
    [1000, 1000],
    [1000, 1000],
    [1000, 1000],
  ]);
  leader.step(ack(leader, 2, window[2]?.entries[1]?.index ?? 0n));
  expect(sizesOf(appendsOf(leader))).toEqual([[1000, 1000], [1000]]);
});

describe("a window's buffer", () => {
  test("is allocated on the first send, and freed on request when it is empty", () => {
    const leader = leaderOf([1n, 2n, 3n]);
    const windows = () => [2, 3].map((id) => leader.progress(id).inflights);
    const shape = () => windows().map(({ count, bufferCapacity }) => ({ count, taken: bufferCapacity > 0 }));
    expect(shape()).toEqual([
      { count: 0, taken: false },
      { count: 0, taken: false },
    ]);

    leader.propose("x");
    leader.settle();
    expect(shape()).toEqual([
      { count: 1, taken: true },
      { count: 1, taken: true },
    ]);

    leader.step(ack(leader, 2, 2n));
    leader.propose("x");
    leader.settle();
    leader.step(ack(leader, 2, 3n));
    leader.act((raw) => raw.maybeFreeInflightBuffers());
    expect(shape()).toEqual([
      { count: 0, taken: false },
      { count: 2, taken: true },
    ]);
  });
});

describe("resizing a window at runtime", () => {
  test("size 0 stops appends but not heartbeats, until it is raised", () => {
    const leader = leaderOf([1n, 2n]);
    leader.act((raw) => raw.adjustMaxInflightMsgs(2n, 0));
    for (let count = 0; count < 3; count += 1) leader.propose("x");
    leader.step(heartbeatResponse(leader, 2));
    expect(appendsOf(leader)).toEqual([]);
    leader.act((raw) => raw.ping());
    expect(leader.takeMessages()).toMatchObject([{ msgType: MessageType.MsgHeartbeat, to: 2n }]);

    leader.act((raw) => raw.adjustMaxInflightMsgs(2n, WINDOW));
    leader.propose("x");
    expect(appendsOf(leader)).toMatchObject([{ index: 1n, entries: { length: 4 } }]);
  });

  test("size 0 also stops probes", () => {
    const leader = leaderOf([1n, 2n]);
    leader.act((raw) => raw.adjustMaxInflightMsgs(2n, 0));
    leader.act((raw) => raw.reportUnreachable(2n));
    leader.propose("x");
    leader.step(heartbeatResponse(leader, 2));
    leader.step(rejection(leader, 2, 1n, 0n));
    expect(leader.progress(2).state).toBe("Probe");
    expect(appendsOf(leader)).toEqual([]);
    leader.act((raw) => raw.adjustMaxInflightMsgs(2n, WINDOW));
    leader.step(heartbeatResponse(leader, 2));
    expect(appendsOf(leader)).toHaveLength(1);
  });
});
