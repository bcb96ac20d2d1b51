// Leadership transfer (thesis §3.10).

import { describe, expect, test } from "vitest";
import { MessageType, newMessage } from "../../../../../src/raft/core/index.js";
import { changeV1 } from "../../../../support/conf-changes.js";
import { Network } from "../../../../support/network.js";
import { TestNode } from "../../../../support/test-node.js";

function ledByOne(...args: Parameters<typeof Network.ofSize>): Network {
  const network = Network.ofSize(...args);
  network.campaign(1);
  return network;
}

function transfer(network: Network, to: number, askedOf = 1): void {
  network.node(askedOf).act((raw) => raw.transferLeader(BigInt(to)));
  network.settle();
}

/** Returns node 1's role, its leader and its transfer target. */
function seenByOne(network: Network): { role: string; leader: bigint; target: bigint | undefined } {
  const { role, leader, node } = network.node(1);
  return { role, leader, target: node.status().leadTransferee };
}

const STILL_LEADS = { role: "leader", leader: 1n, target: undefined };
const LED_BY = (leader: bigint) => ({ role: "follower", leader, target: undefined });

describe("a leadership transfer", () => {
  test.each([
    { what: "requested on the leader", first: 1, second: 2 },
    { what: "requested on a follower, which forwards it", first: 2, second: 1 },
  ])("to an up-to-date voter completes at once ($what)", ({ first, second }) => {
    const network = ledByOne(3);
    transfer(network, 2, first);
    expect(seenByOne(network)).toEqual(LED_BY(2n));
    network.propose(1, "between");
    transfer(network, 1, second);
    expect(seenByOne(network)).toEqual(STILL_LEADS);
    expect(network.node(3).committedData()).toEqual(["between"]);
  });

  test("skips pre-vote and ignores the leader lease", () => {
    const network = ledByOne(3, { config: { checkQuorum: true, preVote: true } });
    expect(network.leader?.id).toBe(1n);
    network.delivered.length = 0;
    transfer(network, 2);
    expect(seenByOne(network)).toEqual(LED_BY(2n));
    expect(network.delivered.map(({ msgType }) => msgType)).not.toContain(MessageType.MsgRequestPreVote);
    transfer(network, 1, 2);
    expect(seenByOne(network)).toEqual(STILL_LEADS);
  });

  test("to a lagging voter first sends the missing entries", () => {
    const network = ledByOne(3);
    network.isolate(3);
    network.propose(1, "missed");
    network.heal();
    expect(network.node(1).progress(3).matched).toBe(1n);
    transfer(network, 3);
    expect(seenByOne(network)).toEqual(LED_BY(3n));
    expect(network.node(3).committedData()).toEqual(["missed"]);
  });

  test("to a voter that needs a snapshot waits for it", () => {
    const network = ledByOne(3);
    network.isolate(3);
    network.propose(1, "missed");
    const leader = network.node(1);
    leader.storage.compact(leader.raft.log.applied);
    network.heal();
    transfer(network, 3);
    network.tick();
    expect(seenByOne(network)).toEqual(LED_BY(3n));
    expect(network.node(3).raft.log.firstIndex()).toBeGreaterThan(1n);
  });

  test("blocks proposals until it ends", () => {
    const network = ledByOne(3);
    network.isolate(3);
    transfer(network, 3);
    const leader = network.node(1);
    const lastIndex = leader.raft.log.lastIndex();
    expect(leader.propose("no")).toEqual({ accepted: false, reason: "transferInProgress" });
    expect(leader.raft.log.lastIndex()).toBe(lastIndex);
    network.tick(10);
    expect(leader.propose("yes")).toMatchObject({ accepted: true });
  });

  test("ends when the leader is deposed", () => {
    const network = ledByOne(3);
    network.isolate(3);
    transfer(network, 3);
    network.campaign(2);
    expect(seenByOne(network)).toEqual(LED_BY(2n));
  });

  test.each(["r3", "l3"])("ends when %s removes the target from the voters", (text) => {
    const network = ledByOne(3);
    network.ignore(MessageType.MsgTimeoutNow);
    transfer(network, 3);
    expect(seenByOne(network)).toMatchObject({ target: 3n });
    network.node(1).act((raw) => raw.applyConfChange(changeV1(text)));
    expect(seenByOne(network)).toEqual(STILL_LEADS);
  });
});

describe("invalid leadership transfers", () => {
  test("a transfer to the leader itself has no effect", () => {
    const network = ledByOne(3);
    transfer(network, 1);
    expect(seenByOne(network)).toEqual(STILL_LEADS);
  });

  test("a transfer to a non-member has no effect", () => {
    const network = ledByOne(3);
    transfer(network, 4);
    expect(seenByOne(network)).toEqual(STILL_LEADS);
  });

  test("a transfer to a learner has no effect", () => {
    const network = Network.of([1n, 2n].map((id) => new TestNode(id, { voters: [1n], learners: [2n] })));
    network.campaign(1);
    transfer(network, 2);
    expect(seenByOne(network)).toEqual(STILL_LEADS);
  });
});

describe("a transfer to an unresponsive target", () => {
  function waitingForThree(): Network {
    const network = ledByOne(3);
    network.isolate(3);
    transfer(network, 3);
    return network;
  }

  test("is aborted after one election timeout", () => {
    const network = waitingForThree();
    network.node(1).tick(9);
    expect(seenByOne(network)).toMatchObject({ target: 3n });
    network.node(1).tick();
    expect(seenByOne(network)).toEqual(STILL_LEADS);
  });

  test("is not extended by a repeated request", () => {
    const network = waitingForThree();
    network.node(1).tick(9);
    transfer(network, 3);
    network.node(1).tick();
    expect(seenByOne(network)).toEqual(STILL_LEADS);
  });

  test("is replaced by a new transfer with its own deadline", () => {
    const network = waitingForThree();
    network.node(1).tick(9);
    network.isolate(2);
    transfer(network, 2);
    network.node(1).tick();
    expect(seenByOne(network)).toMatchObject({ target: 2n });
    network.heal();
    network.node(1).tick(9);
    expect(seenByOne(network)).toEqual(STILL_LEADS);
  });

  test("is replaced by a transfer to a responsive target", () => {
    const network = waitingForThree();
    transfer(network, 2);
    expect(seenByOne(network)).toEqual(LED_BY(2n));
  });

  test("is cancelled by a transfer to the leader itself", () => {
    const network = waitingForThree();
    transfer(network, 1);
    expect(seenByOne(network)).toEqual(STILL_LEADS);
    expect(network.node(1).propose("goes on")).toMatchObject({ accepted: true });
  });

  test("disables lease reads for the term, because the target may still win", () => {
    const config = { checkQuorum: true, readOnlyOption: "leaseBased" } as const;
    const network = ledByOne(3, { config });
    network.tick(2);
    network.ignore(MessageType.MsgTimeoutNow);
    transfer(network, 3);
    network.tick(10);
    expect(seenByOne(network)).toEqual(STILL_LEADS);
    const leader = network.node(1);
    leader.act((raw) => raw.readIndex(new Uint8Array([1])));
    leader.settle();
    expect(leader.readStates).toEqual([]);
    network.settle();
    expect(leader.readStates).toHaveLength(1);
  });
});

describe("MsgTimeoutNow", () => {
  test("is ignored by a removed node, even if others vote for it", () => {
    const node = new TestNode(1n, { voters: [2n, 3n, 4n], term: 1n });
    node.step(newMessage(MessageType.MsgTimeoutNow, 1n, { from: 2n, term: 1n }));
    for (const from of [2n, 3n]) {
      node.step(newMessage(MessageType.MsgRequestVoteResponse, 1n, { from, term: 1n }));
    }
    expect(node.role).toBe("follower");
    expect(node.raft.term).toBe(1n);
  });
});
