// Voting from both sides: which nodes are asked, which responses count, and the effect on the election timer. The tests of the
// paper's §5.4.1 cover the comparison of logs.

import { describe, expect, test } from "vitest";
import { type Message, MessageType, newMessage } from "../../../../../src/raft/core/index.js";
import { change } from "../../../../support/conf-changes.js";
import { Network } from "../../../../support/network.js";
import { TestNode } from "../../../../support/test-node.js";

const VOTERS = [1n, 2n, 3n];

function voteRequest(to: bigint, from: bigint, term: bigint): Message {
  return newMessage(MessageType.MsgRequestVote, to, { from, term, index: 99n, logTerm: term });
}

function voteResponse(from: bigint, term: bigint, reject = false): Message {
  return newMessage(MessageType.MsgRequestVoteResponse, 1n, { from, term, reject });
}

describe("a campaign", () => {
  test.each([{ preVote: false }, { preVote: true }])(
    "has no effect on a leader (pre-vote: $preVote)",
    ({ preVote }) => {
      const network = Network.ofSize(1, { config: { preVote } });
      network.campaign(1);
      const node = network.node(1);
      expect(node.role).toBe("leader");
      const before = node.node.status();
      network.campaign(1);
      expect(node.act((raw) => raw.campaign())).toEqual({ accepted: true });
      expect(node.node.status()).toEqual(before);
    },
  );

  test("asks exactly the voters of both halves", () => {
    const node = new TestNode(1n, { voters: VOTERS, learners: [4n] });
    node.act((raw) => raw.applyConfChange(change("v5 r3")));
    node.act((raw) => raw.campaign());
    expect(node.takeMessages().map(({ to }) => to)).toEqual([2n, 3n, 5n]);
  });

  test("ignores responses from learners and non-members", () => {
    const node = new TestNode(1n, { voters: VOTERS, learners: [4n, 5n] }).forceCandidate();
    for (const from of [4n, 5n, 6n, 7n]) node.step(voteResponse(from, 1n));
    expect(node.role).toBe("candidate");
    for (const from of [4n, 5n]) node.step(voteResponse(from, 1n, true));
    node.step(voteResponse(2n, 1n));
    expect(node.role).toBe("leader");
  });

  test("counts only the first response of each voter", () => {
    const node = new TestNode(1n, { voters: [1n, 2n, 3n, 4n, 5n] }).forceCandidate();
    node.step(voteResponse(2n, 1n, true));
    node.step(voteResponse(2n, 1n));
    node.step(voteResponse(3n, 1n));
    expect(node.role).toBe("candidate");
    node.step(voteResponse(4n, 1n));
    expect(node.role).toBe("leader");
  });

  test("that is lost keeps the term and the candidate's own vote", () => {
    const node = new TestNode(1n, { voters: VOTERS }).forceCandidate();
    for (const from of [2n, 3n]) node.step(voteResponse(from, 1n, true));
    expect(node.role).toBe("follower");
    node.step(voteRequest(1n, 2n, 1n));
    expect(node.takeMessages()).toMatchObject([{ to: 2n, reject: true }]);
  });
});

describe("a vote", () => {
  test.each([
    { what: "a learner", options: { voters: [2n, 3n], learners: [1n] } },
    { what: "a node that is not in its own configuration", options: { voters: [2n, 3n] } },
  ])("is granted by $what, which may be a voter by now", ({ options }) => {
    const voter = new TestNode(1n, options);
    voter.step(voteRequest(1n, 2n, 1n));
    expect(voter.takeMessages()).toMatchObject([{ to: 2n, reject: false }]);
    expect(voter.node.status().hardState).toMatchObject({ term: 1n, vote: 2n });
  });

  test("is refused in a term whose leader is known, even to a longer log", () => {
    const voter = new TestNode(1n, { voters: VOTERS, term: 1n });
    voter.step(newMessage(MessageType.MsgHeartbeat, 1n, { from: 3n, term: 1n }));
    voter.takeMessages();
    voter.step(voteRequest(1n, 2n, 1n));
    expect(voter.takeMessages()).toMatchObject([{ to: 2n, reject: true }]);
  });

  test("survives a crash", () => {
    const voter = new TestNode(1n, { voters: VOTERS });
    voter.step(voteRequest(1n, 2n, 1n));
    voter.takeMessages();
    const restarted = voter.restart();
    restarted.step(voteRequest(1n, 3n, 1n));
    restarted.step(voteRequest(1n, 2n, 1n));
    expect(restarted.takeMessages()).toMatchObject([
      { to: 3n, reject: true },
      { to: 2n, reject: false },
    ]);
  });
});

describe("the election timer", () => {
  test("resets on a granted vote, but not on a rejection or a pre-vote", () => {
    const voter = new TestNode(1n, { voters: VOTERS, logTerms: [1n], config: { randomInt: () => 19 } });
    voter.tick(5);
    voter.step(newMessage(MessageType.MsgRequestPreVote, 1n, { from: 2n, term: 2n, index: 9n, logTerm: 1n }));
    expect(voter.raft.electionElapsed).toBe(5);
    voter.step(newMessage(MessageType.MsgRequestVote, 1n, { from: 2n, term: 1n, index: 0n }));
    expect(voter.raft.electionElapsed).toBe(5);
    voter.step(newMessage(MessageType.MsgRequestVote, 1n, { from: 3n, term: 1n, index: 1n, logTerm: 1n }));
    expect(voter.raft.electionElapsed).toBe(0);
  });

  test("resets when a campaign is refused", () => {
    const network = Network.ofSize(3, { autoApply: false });
    network.campaign(1);
    network.node(1).applyCommitted();
    network.node(1).proposeConfChange(change("l3"));
    network.settle();
    const node = network.node(2);
    node.timeOut();
    expect(node.trace).toContainEqual({ type: "campaignRefused", reason: "pendingConfChange" });
    node.applyCommitted();
    node.tick(9);
    expect(node.role).toBe("follower");
    node.tick();
    expect(node.role).toBe("candidate");
  });

  test("keeps its timeout for a pre-candidate and draws a new one for a candidate", () => {
    let drawn = 10;
    const randomInt = (): number => drawn++;
    const node = new TestNode(1n, { voters: VOTERS, config: { preVote: true, randomInt } });
    const timeout = node.raft.randomizedElectionTimeout;
    node.tick(timeout);
    expect(node.role).toBe("preCandidate");
    expect(node.raft.randomizedElectionTimeout).toBe(timeout);
    node.forceCandidate();
    expect(node.raft.randomizedElectionTimeout).not.toBe(timeout);
  });
});
