// Check-quorum (thesis §6.2, §6.4.1): a leader that hears from no quorum steps down, and nodes that hear from their leader do not
// vote to depose it.

import { describe, expect, test } from "vitest";
import { MessageType, newMessage } from "../../../../../src/raft/core/index.js";
import { Network } from "../../../../support/network.js";
import { TestNode } from "../../../../support/test-node.js";

const VOTERS = [1n, 2n, 3n];
const BOTH = { config: { preVote: true, checkQuorum: true } } as const;

function roles(network: Network): string[] {
  return network.nodes.map(({ role }) => role);
}

describe("check-quorum", () => {
  test("can be switched on and off while the node leads", () => {
    const leader = new TestNode(1n, { voters: VOTERS, config: { checkQuorum: true } }).forceLeader();
    leader.tick(10);
    expect(leader.role).toBe("follower");

    leader.forceLeader().act((raw) => raw.setCheckQuorum(false));
    leader.tick(50);
    expect(leader.role).toBe("leader");

    leader.act((raw) => raw.setCheckQuorum(true));
    leader.tick(10);
    expect(leader.role).toBe("follower");
  });

  test("drops the transfer and pending reads when the leader steps down", () => {
    const leader = new TestNode(1n, { voters: VOTERS, config: { checkQuorum: true } }).forceLeader();
    leader.act((raw) => raw.readIndex(new Uint8Array([1])));
    leader.act((raw) => raw.transferLeader(2n));
    leader.tick(10);
    expect(leader.role).toBe("follower");
    expect(leader.node.status().leadTransferee).toBeUndefined();
    leader.settle();
    expect(leader.readStates).toEqual([]);
  });
});

describe("the leader lease", () => {
  function request(voter: TestNode, fields: object = {}): void {
    const { term, log } = voter.raft;
    voter.step(
      newMessage(MessageType.MsgRequestVote, 1n, {
        from: 2n,
        term: term + 1n,
        index: log.lastIndex(),
        logTerm: log.lastTerm(),
        ...fields,
      }),
    );
  }

  function followerOfThree(): TestNode {
    const voter = new TestNode(1n, { voters: VOTERS, logTerms: [1n], config: { checkQuorum: true } });
    voter.step(newMessage(MessageType.MsgHeartbeat, 1n, { from: 3n, term: 1n }));
    voter.takeMessages();
    return voter;
  }

  test("ends one election timeout after the leader's last message", () => {
    const voter = followerOfThree();
    voter.raft.randomizedElectionTimeout = 19;
    voter.tick(10);
    request(voter);
    expect(voter.takeMessages()).toMatchObject([
      { msgType: MessageType.MsgRequestVoteResponse, reject: false },
    ]);
  });

  test("is honoured after a restart when reads are lease-based", () => {
    const config = { checkQuorum: true, readOnlyOption: "leaseBased" } as const;
    const voter = new TestNode(1n, { voters: VOTERS, logTerms: [2n], config });
    request(voter);
    expect(voter.takeMessages()).toEqual([]);
    voter.raft.randomizedElectionTimeout = 19;
    voter.tick(10);
    request(voter);
    expect(voter.takeMessages()).toMatchObject([{ reject: false }]);
  });
});

test("a pre-candidate forgets its leader, so it can vote for another node", () => {
  const network = Network.ofSize(3, { term: 1n, ...BOTH });
  network.campaign(1);
  network.isolate(3);
  network.campaign(3);
  expect(roles(network)).toEqual(["leader", "follower", "preCandidate"]);
  for (const [asked, to] of [
    [1, 2n],
    [2, 1n],
  ] as const) {
    network.node(asked).act((raw) => raw.transferLeader(to));
    network.settle();
  }
  expect(roles(network)).toEqual(["leader", "follower", "preCandidate"]);
  expect(network.nodes.map(({ raft }) => raft.term)).toEqual([4n, 4n, 2n]);

  // Node 1 dies. Node 3 knew it as the leader of term 2, but has forgotten it.
  network.heal();
  network.isolate(1);
  network.node(3).timeOut();
  network.campaign(2);
  expect(roles(network)).toEqual(["leader", "leader", "follower"]);
  expect(network.node(2).raft.term).toBe(5n);
});
