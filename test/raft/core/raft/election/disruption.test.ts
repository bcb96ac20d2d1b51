// How check-quorum, the lease and pre-vote handle nodes that return with a higher term, and isolated leaders.

import { describe, expect, test } from "vitest";
import { MessageType, newMessage } from "../../../../../src/raft/core/index.js";
import { changeV1 } from "../../../../support/conf-changes.js";
import { Network } from "../../../../support/network.js";
import { heartbeatResponse } from "../../../../support/peer-messages.js";
import { TestNode } from "../../../../support/test-node.js";

const VOTERS = [1n, 2n, 3n];
const ELECTION_TICK = 10;

/** Timeouts are longer than a lease, so a lease can expire before any node campaigns. */
const PATIENT = { checkQuorum: true, randomInt: (_min: number, max: number) => max - 1 };

const rolesOf = (network: Network): string[] => network.nodes.map((node) => node.role);
const termsOf = (network: Network): bigint[] => network.nodes.map((node) => node.raft.term);

describe("a leader under check-quorum", () => {
  const leaderOfThree = () => new TestNode(1n, { voters: VOTERS, config: PATIENT }).forceLeader();

  test("stays leader while one of two followers responds", () => {
    const leader = leaderOfThree();
    for (let tick = 0; tick <= 2 * ELECTION_TICK; tick += 1) {
      leader.step(heartbeatResponse(leader, 2));
      leader.tick();
    }
    expect(leader.role).toBe("leader");
  });

  test("steps down after an election timeout without responses", () => {
    const leader = leaderOfThree();
    leader.act((raw) => raw.setMaxApplyUnpersistedLogLimit(7));
    expect(leader.raft.log.maxApplyUnpersistedLogLimit).toBe(7);
    leader.tick(ELECTION_TICK - 1);
    expect(leader.role).toBe("leader");
    leader.tick();
    expect(leader.role).toBe("follower");
    expect(leader.leader).toBe(0n);
    expect(leader.raft.term).toBe(1n);
    expect(leader.raft.log.maxApplyUnpersistedLogLimit).toBe(0);
  });

  test("can be replaced only after its lease expires", () => {
    const network = Network.ofSize(3, { config: PATIENT });
    network.campaign(1);
    network.campaign(3);
    // Node 2 has just heard from the leader and does not even respond.
    expect(rolesOf(network)).toEqual(["leader", "follower", "candidate"]);

    network.node(2).tick(ELECTION_TICK);
    network.campaign(3);
    expect(network.node(3).role).toBe("leader");
    expect(termsOf(network)).toEqual([3n, 3n, 3n]);
  });

  test("is elected without waiting for a lease, and replaced once all have timed out", () => {
    const network = Network.ofSize(3, { config: PATIENT });
    network.campaign(1);
    expect(rolesOf(network)).toEqual(["leader", "follower", "follower"]);
    network.node(1).tick(ELECTION_TICK);
    network.node(2).tick(ELECTION_TICK);
    network.node(1).takeMessages();
    network.campaign(3);
    expect(rolesOf(network)).toEqual(["follower", "follower", "leader"]);
  });
});

describe("a candidate with a higher term", () => {
  test("is blocked by the lease until it responds to a heartbeat with its term", () => {
    const network = Network.ofSize(3, { config: PATIENT });
    network.campaign(1);
    network.isolate(1);
    for (const ahead of [1n, 2n]) {
      network.campaign(3);
      expect(network.node(2).role).toBe("follower");
      expect(network.node(3).role).toBe("candidate");
      expect(network.node(3).raft.term).toBe(network.node(2).raft.term + ahead);
    }

    network.heal();
    network.send(newMessage(MessageType.MsgHeartbeat, 3n, { from: 1n, term: network.node(1).raft.term }));
    expect(network.node(1).role).toBe("follower");
    expect(network.node(1).raft.term).toBe(network.node(3).raft.term);

    network.campaign(3);
    expect(network.node(3).role).toBe("leader");
  });

  /** A group in term 2 that node 1 leads. */
  function ledByOne(preVote: boolean): Network {
    const network = Network.ofSize(3, { term: 1n, config: { ...PATIENT, preVote } });
    network.campaign(1);
    expect(termsOf(network)).toEqual([2n, 2n, 2n]);
    return network;
  }

  test("deposes a healthy leader after a late heartbeat when pre-vote is off", () => {
    const network = ledByOne(false);
    const late = network.node(3);
    late.tick(late.raft.randomizedElectionTimeout);
    expect(late.role).toBe("candidate");
    expect(termsOf(network)).toEqual([2n, 2n, 3n]);

    // Only its heartbeat response is delivered, not its vote requests.
    network.filter(({ msgType }) => msgType !== MessageType.MsgRequestVote);
    network.send(newMessage(MessageType.MsgHeartbeat, 3n, { from: 1n, term: 2n }));
    expect(rolesOf(network)).toEqual(["follower", "follower", "candidate"]);
    expect(termsOf(network)).toEqual([3n, 2n, 3n]);
  });

  test("does not arise with pre-vote, so a late heartbeat is harmless", () => {
    const network = ledByOne(true);
    network.isolate(3);
    for (const data of ["a", "b", "c"]) network.propose(1, data);
    network.heal();
    network.campaign(3);
    expect(rolesOf(network)).toEqual(["leader", "follower", "preCandidate"]);
    expect(termsOf(network)).toEqual([2n, 2n, 2n]);

    network.send(newMessage(MessageType.MsgHeartbeat, 3n, { from: 1n, term: 2n }));
    expect(rolesOf(network)).toEqual(["leader", "follower", "follower"]);
    expect(network.node(3).committedData()).toEqual(["a", "b", "c"]);
  });
});

test("a follower that may not campaign does not keep another from being elected", () => {
  const timeouts = [12, 10, 11];
  const network = Network.of(
    VOTERS.map((id, position) => {
      const randomInt = () => timeouts[position] ?? 0;
      // Node 2 never applies the change, so it must not campaign.
      return new TestNode(id, {
        voters: VOTERS,
        autoApply: id !== 2n,
        config: { checkQuorum: true, preVote: true, randomInt },
      });
    }),
  );
  network.campaign(1);
  network.node(1).proposeConfChange(changeV1("l4"));
  network.settle();
  network.tick(2);
  network.isolate(1);
  network.tick(3 * ELECTION_TICK);
  expect(network.node(2).trace).toContainEqual({ type: "campaignRefused", reason: "pendingConfChange" });
  expect(network.node(3).role).toBe("leader");
});

test("a node that is not a voter in its own membership follows and never campaigns", () => {
  const network = Network.of([
    new TestNode(1n, { voters: [1n, 2n], config: PATIENT }),
    new TestNode(2n, { voters: [1n], config: PATIENT }),
  ]);
  const nonMember = network.node(2);
  expect(nonMember.node.status().promotable).toBe(false);
  nonMember.tick(3 * ELECTION_TICK);
  expect(nonMember.role).toBe("follower");
  network.campaign(1);
  expect(network.node(1).role).toBe("leader");
  expect(nonMember.role).toBe("follower");
  expect(nonMember.leader).toBe(1n);
});
