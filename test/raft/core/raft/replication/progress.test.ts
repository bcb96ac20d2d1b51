// How a peer's progress decides what the leader sends. The test plays the peers.

import { describe, expect, test } from "vitest";
import { type Message, MessageType } from "../../../../../src/raft/core/index.js";
import { Network } from "../../../../support/network.js";
import {
  ack,
  heartbeatResponse,
  ofType,
  rejection,
  renderAppend,
} from "../../../../support/peer-messages.js";
import { TestNode, type TestNodeOptions } from "../../../../support/test-node.js";

/** Returns node 1 as leader, with the messages of its election discarded. */
function leaderOf(voters: readonly bigint[], options: TestNodeOptions = {}): TestNode {
  const leader = new TestNode(1n, { voters, ...options }).forceLeader();
  leader.takeMessages();
  return leader;
}

const appendsOf = (messages: readonly Message[]): string[] =>
  ofType(messages, MessageType.MsgAppend).map(renderAppend);

describe("the commit index that peers report", () => {
  const reported = (leader: TestNode): bigint[] => [1, 2, 3].map((id) => leader.progress(id).committedIndex);

  test("is tracked through losses, rejections and leader changes", () => {
    const network = Network.ofSize(3);
    network.campaign(1);
    const first = network.node(1);
    expect(reported(first)).toEqual([1n, 1n, 1n]);

    network.cut(1, 3);
    network.propose(1, "a");
    network.propose(1, "b");
    network.heal();
    expect(reported(first)).toEqual([3n, 3n, 1n]);

    first.act((raw) => raw.ping());
    network.settle();
    expect(reported(first)).toEqual([3n, 3n, 3n]);

    network.campaign(2);
    const second = network.node(2);
    expect(reported(second)).toEqual([4n, 4n, 4n]);

    network.isolate(2);
    network.propose(2, "c");
    network.propose(2, "d");
    network.heal();
    network.propose(2, "e");
    expect(ofType(network.delivered, MessageType.MsgAppendResponse).some(({ reject }) => reject)).toBe(true);
    expect(reported(second)).toEqual([7n, 7n, 7n]);
  });

  test("is taken from any response and never decreases", () => {
    const leader = leaderOf([1n, 2n, 3n], { logTerms: [1n, 1n, 1n, 1n] });
    leader.step(rejection(leader, 2, 4n, 2n));
    expect(leader.progress(2).committedIndex).toBe(0n);
    leader.step(ack(leader, 2, 5n, { commit: 4n }));
    leader.step(ack(leader, 3, 5n, { commit: 4n }));
    leader.step(heartbeatResponse(leader, 2, { commit: 5n }));
    expect(reported(leader)).toEqual([5n, 5n, 4n]);
    leader.step(ack(leader, 2, 5n, { commit: 4n }));
    leader.step(heartbeatResponse(leader, 2, { commit: 3n }));
    expect(reported(leader)).toEqual([5n, 5n, 4n]);
  });
});

test("the leader's own progress advances when a proposal is persisted", () => {
  const leader = leaderOf([1n, 2n]);
  for (let index = 1n; index <= 5n; index += 1n) {
    expect(leader.progress(1)).toMatchObject({ state: "Replicate", matched: index, nextIdx: index + 1n });
    leader.propose("x");
    expect(leader.progress(1).matched).toBe(index);
    leader.settle();
  }
});

describe("a peer in Probe", () => {
  test("gets one append for three proposals", () => {
    const leader = leaderOf([1n, 2n]);
    leader.progress(2).resume();
    for (const data of ["a", "b", "c"]) leader.propose(data);
    expect(appendsOf(leader.takeMessages())).toEqual(["1→2 after 0/0: 1/1 2/1, commit 0"]);
  });

  test("is resumed by a heartbeat response, not by a sent heartbeat", () => {
    const leader = leaderOf([1n, 2n]);
    expect(leader.progress(2).isPaused()).toBe(true);
    leader.act((raw) => raw.ping());
    expect(leader.progress(2).isPaused()).toBe(true);
    leader.takeMessages();

    leader.step(heartbeatResponse(leader, 2));
    expect(appendsOf(leader.takeMessages())).toEqual(["1→2 after 0/0: 1/1, commit 0"]);
    // That append is the next probe.
    expect(leader.progress(2).isPaused()).toBe(true);
  });

  test("gets one append in each round of heartbeats, however much is proposed", () => {
    const leader = leaderOf([1n, 2n]);
    for (const round of [1, 2, 3]) {
      for (let count = 0; count < 10; count += 1) leader.propose(`${round}.${count}`);
      expect(leader.takeMessages()).toEqual([]);
      leader.act((raw) => raw.ping());
      expect(leader.takeMessages()).toMatchObject([{ msgType: MessageType.MsgHeartbeat, to: 2n }]);
      expect(leader.progress(2)).toMatchObject({ state: "Probe", paused: true, nextIdx: 1n });

      leader.step(heartbeatResponse(leader, 2));
      const appends = ofType(leader.takeMessages(), MessageType.MsgAppend);
      expect(appends).toMatchObject([{ to: 2n, index: 0n }]);
      expect(appends[0]?.entries).toHaveLength(1 + 10 * round);
    }
  });

  test("is resumed only by its own acknowledgement", () => {
    const leader = leaderOf([1n, 2n, 3n]);
    leader.step(ack(leader, 2, 1n));
    expect(leader.raft.log.committed).toBe(1n);
    leader.takeMessages();

    leader.propose("a");
    expect(appendsOf(leader.takeMessages())).toEqual(["1→2 after 1/1: 2/1, commit 1"]);
    leader.step(ack(leader, 3, 1n));
    expect(appendsOf(leader.takeMessages())).toEqual(["1→3 after 1/1: 2/1, commit 1"]);
  });
});

describe("a peer's next index", () => {
  test.each([
    { state: "Replicate", nextIdx: 2n, nextAfter: 6n, why: "the next index advances optimistically" },
    { state: "Probe", nextIdx: 2n, nextAfter: 2n, why: "a probe waits for its response" },
  ] as const)("after a proposal in $state: $why", ({ state, nextIdx, nextAfter }) => {
    const leader = leaderOf([1n, 2n], { logTerms: [1n, 1n, 1n] });
    const progress = leader.progress(2);
    progress.matched = 1n;
    if (state === "Replicate") progress.becomeReplicate();
    else progress.becomeProbe();
    expect(progress.nextIdx).toBe(nextIdx);
    leader.propose("x");
    expect(progress.nextIdx).toBe(nextAfter);
  });

  // Entries 1 and 2 are old and 3 is the leader's own. The probe in flight follows entry 2.
  test.each([
    {
      response: (leader: TestNode) => rejection(leader, 2, 3n, 3n),
      what: "a rejection of an append that was not sent",
      known: { matched: 0n, nextIdx: 3n },
      sent: [],
      committed: 0n,
    },
    {
      response: (leader: TestNode) => rejection(leader, 2, 2n, 1n),
      what: "a rejection",
      known: { matched: 0n, nextIdx: 2n },
      sent: ["1→2 after 1/1: 2/1 3/2, commit 0"],
      committed: 0n,
    },
    {
      response: (leader: TestNode) => ack(leader, 2, 2n),
      what: "an acknowledgement of old entries",
      known: { matched: 2n, nextIdx: 4n },
      sent: ["1→2 after 2/1: 3/2, commit 0"],
      committed: 0n,
    },
    {
      // Peer 3 has not responded to its probe and learns of the commit with the next one.
      response: (leader: TestNode) => ack(leader, 2, 3n),
      what: "an acknowledgement that commits",
      known: { matched: 3n, nextIdx: 4n },
      sent: ["1→2 after 3/2: nothing, commit 3"],
      committed: 3n,
    },
    {
      response: (leader: TestNode) => ack(leader, 2, 0n, { commit: 0n }),
      what: "an acknowledgement of index 0",
      // Any acknowledgement ends the probing. raft-rs stays in Probe here.
      known: { matched: 0n, nextIdx: 4n },
      sent: ["1→2 after 0/0: 1/1 2/1 3/2, commit 0"],
      committed: 0n,
    },
  ])("is correct after $what", ({ response, known, sent, committed }) => {
    const leader = leaderOf([1n, 2n, 3n], { logTerms: [1n, 1n] });
    leader.step(response(leader));
    expect(leader.progress(2)).toMatchObject(known);
    expect(appendsOf(leader.takeMessages())).toEqual(sent);
    expect(leader.raft.log.committed).toBe(committed);
  });
});

describe("a peer in Replicate", () => {
  test("gets an append for each proposal", () => {
    const leader = leaderOf([1n, 2n]);
    leader.step(ack(leader, 2, 1n));
    leader.takeMessages();
    for (let index = 2n; index <= 11n; index += 1n) {
      leader.propose("x");
      expect(appendsOf(leader.takeMessages())).toEqual([`1→2 after ${index - 1n}/1: ${index}/1, commit 1`]);
    }
  });

  test("returns to Probe after its matched index when reported unreachable", () => {
    const leader = leaderOf([1n, 2n], { logTerms: [1n, 1n, 1n] });
    leader.step(ack(leader, 2, 3n));
    leader.propose("x");
    expect(leader.progress(2)).toMatchObject({ state: "Replicate", matched: 3n, nextIdx: 6n });
    leader.act((raw) => raw.reportUnreachable(2n));
    expect(leader.progress(2)).toMatchObject({ state: "Probe", matched: 3n, nextIdx: 4n });
  });

  test.each(["Probe", "Snapshot"] as const)("an unreachable report has no effect in state %s", (state) => {
    const leader = leaderOf([1n, 2n]);
    if (state === "Snapshot") leader.progress(2).becomeSnapshot(1n);
    const before = leader.node.status();
    leader.act((raw) => raw.reportUnreachable(2n));
    expect(leader.node.status()).toEqual(before);
  });
});

test("a peer that waits for a snapshot gets no append", () => {
  const leader = leaderOf([1n, 2n]);
  leader.progress(2).becomeSnapshot(10n);
  for (let count = 0; count < 10; count += 1) {
    leader.propose("x");
    leader.step(heartbeatResponse(leader, 2));
    expect(leader.takeMessages()).toEqual([]);
  }
});
