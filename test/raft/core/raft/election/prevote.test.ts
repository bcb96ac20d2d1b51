// Pre-vote (thesis §9.6) checks whether an election could be won before it disrupts the group. These tests cover mixed terms,
// returning nodes, and enabling pre-vote in a running group.

import { describe, expect, test } from "vitest";
import { MessageType, newMessage } from "../../../../../src/raft/core/index.js";
import { Network } from "../../../../support/network.js";
import { TestNode } from "../../../../support/test-node.js";

const VOTERS = [1n, 2n, 3n];
const PRE_VOTE = { config: { preVote: true } } as const;

function roles(network: Network): string[] {
  return network.nodes.map(({ role }) => role);
}

function terms(network: Network): bigint[] {
  return network.nodes.map(({ raft }) => raft.term);
}

describe("elections with pre-vote", () => {
  test("nodes in different terms elect a new leader when the old one is gone", () => {
    const network = Network.ofSize(3, { term: 1n, ...PRE_VOTE });
    network.isolate(3);
    network.campaign(1);
    expect(roles(network)).toEqual(["leader", "follower", "follower"]);
    network.campaign(3);
    network.campaign(2);
    expect(roles(network)).toEqual(["follower", "leader", "preCandidate"]);
    expect(terms(network)).toEqual([3n, 3n, 1n]);

    network.heal();
    network.isolate(2);
    network.campaign(3);
    network.campaign(1);
    expect(network.nodes.filter(({ role, id }) => id !== 2n && role === "leader")).toHaveLength(1);
  });

  test("a split vote is decided in the next round", () => {
    const network = Network.ofSize(3, { term: 1n, ...PRE_VOTE });
    network.campaign(1);
    network.isolate(1);
    network.send(newMessage(MessageType.MsgHup, 2n), newMessage(MessageType.MsgHup, 3n));
    expect(roles(network).slice(1)).toEqual(["candidate", "candidate"]);
    expect(terms(network).slice(1)).toEqual([3n, 3n]);

    network.campaign(2);
    expect(roles(network).slice(1)).toEqual(["leader", "follower"]);
    expect(terms(network).slice(1)).toEqual([4n, 4n]);
  });

  test("a node that all peers reject becomes a follower in the same term", () => {
    const network = Network.ofSize(3, { ...PRE_VOTE, term: 1n });
    network.campaign(1);
    network.isolate(3);
    network.propose(1, "missed");
    network.heal();
    network.campaign(3);
    expect(roles(network)).toEqual(["leader", "follower", "follower"]);
    expect(terms(network)).toEqual([2n, 2n, 2n]);
  });
});

describe("enabling pre-vote in a running group", () => {
  /** Node 1 leads in term 2 and node 2 follows. Node 3 reached term 4 in isolation and is the last to enable pre-vote. */
  function halfMigrated(): Network {
    const network = Network.of(
      VOTERS.map((id) => new TestNode(id, { voters: VOTERS, term: 1n, config: { preVote: id !== 3n } })),
    );
    network.campaign(1);
    network.isolate(3);
    network.propose(1, "missed by three");
    network.campaign(3);
    network.campaign(3);
    expect(roles(network)).toEqual(["leader", "follower", "candidate"]);
    expect(terms(network)).toEqual([2n, 2n, 4n]);
    network.node(3).raft.settings.preVote = true;
    network.heal();
    return network;
  }

  test("a leader is elected despite a node with a higher term and a shorter log", () => {
    const network = halfMigrated();
    network.isolate(1);
    network.campaign(3);
    network.campaign(2);
    expect(roles(network).slice(1)).toEqual(["follower", "preCandidate"]);
    network.campaign(3);
    network.campaign(2);
    expect(network.node(2).role).toBe("leader");
  });

  test("a stuck node with a higher term rejoins when it hears from the leader", () => {
    const network = halfMigrated();
    network.campaign(3);
    network.campaign(3);
    expect(roles(network)).toEqual(["leader", "follower", "preCandidate"]);

    network.tick();
    expect(network.node(1).role).toBe("follower");
    expect(network.node(1).raft.term).toBe(network.node(3).raft.term);
    network.campaign(1);
    expect(roles(network)).toEqual(["leader", "follower", "follower"]);
    network.tick();
    expect(network.node(3).committedData()).toEqual(["missed by three"]);
  });
});
