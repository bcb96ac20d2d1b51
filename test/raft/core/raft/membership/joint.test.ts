// Joint configurations (thesis §4.3). Every node applies committed entries at once unless a test says otherwise.

import { describe, expect, test } from "vitest";
import {
  ConfChangeTransition,
  type ConfChangeV2,
  type ConfigInput,
  type Entry,
  EntryType,
  MessageType,
  newMessage,
} from "../../../../../src/raft/core/index.js";
import { change, leaveJoint } from "../../../../support/conf-changes.js";
import { Network } from "../../../../support/network.js";
import { TestNode } from "../../../../support/test-node.js";

const { Explicit, Implicit } = ConfChangeTransition;
const VOTERS = [1n, 2n, 3n];

/** Formats voters, outgoing voters, learners and next learners as `1 2 && 1 3 | 4 > 3`. */
function membershipOf(node: TestNode): string {
  const { voters, votersOutgoing, learners, learnersNext } = node.node.status().confState;
  return [
    voters.join(" "),
    votersOutgoing.length > 0 ? ` && ${votersOutgoing.join(" ")}` : "",
    learners.length > 0 ? ` | ${learners.join(" ")}` : "",
    learnersNext.length > 0 ? ` > ${learnersNext.join(" ")}` : "",
  ].join("");
}

/** Every membership that the node has gone through, in order. */
function history(node: TestNode): string[] {
  return node.confStates.map(({ voters, votersOutgoing }) =>
    [voters.join(" "), ...(votersOutgoing.length > 0 ? [votersOutgoing.join(" ")] : [])].join(" && "),
  );
}

/** Node 1 of three leads; nodes 4 and 5 exist and are not members. */
function networkOf(config: Partial<ConfigInput> = {}, autoApply = true): Network {
  const network = Network.of(
    [1n, 2n, 3n, 4n, 5n].map((id) => new TestNode(id, { voters: VOTERS, logTerms: [1n], config, autoApply })),
  );
  network.campaign(1);
  return network;
}

function proposeChange(network: Network, confChange: ConfChangeV2): void {
  network.leader?.proposeConfChange(confChange);
  network.settle();
}

function leaveEntries(node: TestNode): number {
  return node.committed.filter(
    ({ entryType, data }) => entryType === EntryType.EntryConfChangeV2 && data.length === 0,
  ).length;
}

describe("a joint configuration", () => {
  test("is left automatically exactly once, and then allows another change", () => {
    const network = networkOf();
    proposeChange(network, change("v4 v5"));
    proposeChange(network, change("r2 r3"));
    expect(history(network.node(1))).toEqual([
      "1 2 3 4 5 && 1 2 3",
      "1 2 3 4 5",
      "1 4 5 && 1 2 3 4 5",
      "1 4 5",
    ]);
    expect(leaveEntries(network.node(1))).toBe(2);
    network.tick(5);
    expect(leaveEntries(network.node(1))).toBe(2);
  });

  test("that is explicit blocks other changes until it is left", () => {
    const network = networkOf();
    const leader = network.node(1);
    proposeChange(network, change("v4", Explicit));
    network.tick(20);
    expect(membershipOf(leader)).toBe("1 2 3 4 && 1 2 3");

    proposeChange(network, change("v5"));
    expect(membershipOf(leader)).toBe("1 2 3 4 && 1 2 3");
    proposeChange(network, leaveJoint());
    expect(membershipOf(leader)).toBe("1 2 3 4");
    proposeChange(network, leaveJoint());
    expect(membershipOf(leader)).toBe("1 2 3 4");
  });

  test("commits only with a majority of both halves", () => {
    const network = networkOf();
    proposeChange(network, change("v4 v5 r2", Explicit));
    const leader = network.node(1);
    expect(membershipOf(leader)).toBe("1 3 4 5 && 1 2 3");
    network.cut(1, 2);
    network.cut(1, 3);
    network.propose(1, "a majority of the incoming voters only");
    expect(leader.committedData()).toEqual([]);
    network.heal();
    network.isolate(4);
    network.isolate(5);
    network.isolate(3);
    network.propose(1, "a majority of the outgoing voters only");
    // By now, both halves have accepted the older entry.
    expect(leader.committedData()).toEqual(["a majority of the incoming voters only"]);
    network.heal();
    network.tick(2);
    expect(leader.committedData()).toEqual([
      "a majority of the incoming voters only",
      "a majority of the outgoing voters only",
    ]);
  });

  test("elects only with a majority of both halves", () => {
    const network = networkOf();
    proposeChange(network, change("v4 v5 r2 r3", Explicit));
    network.isolate(2);
    network.isolate(3);
    network.campaign(4);
    expect(network.node(4).role).toBe("candidate");
    network.heal();
    network.campaign(4);
    expect(network.node(4).role).toBe("leader");
  });
});

describe("auto-leave", () => {
  test("is proposed by a new leader once it has applied the change", () => {
    const network = networkOf({}, false);
    const [leader, heir] = [network.node(1), network.node(2)];
    leader.applyCommitted();
    proposeChange(network, change("v4", Implicit));
    network.isolate(1);
    heir.applyCommitted();
    expect(membershipOf(heir)).toBe("1 2 3 4 && 1 2 3");
    heir.tick(5);
    expect(heir.takeMessages()).toEqual([]);

    network.campaign(2);
    expect(heir.role).toBe("leader");
    expect(leaveEntries(heir)).toBe(0);
    heir.applyCommitted();
    network.settle();
    heir.applyCommitted();
    expect(leaveEntries(heir)).toBe(1);
    expect(membershipOf(heir)).toBe("1 2 3 4");

    network.heal();
    network.tick(2);
    leader.applyCommitted();
    expect(membershipOf(leader)).toBe("1 2 3 4");
    network.tick(5);
    expect(leaveEntries(leader)).toBe(1);
  });

  test("is retried on a heartbeat after a leadership transfer blocked it", () => {
    const leader = new TestNode(1n, { voters: [1n, 2n], autoApply: false }).forceLeader();
    const acknowledge = (): void => {
      const index = leader.raft.log.lastIndex();
      leader.step(newMessage(MessageType.MsgAppendResponse, 1n, { from: 2n, term: 1n, index }));
      leader.settle();
    };
    acknowledge();
    leader.applyCommitted();
    leader.proposeConfChange(change("l3", Implicit));
    acknowledge();
    leader.act((raw) => raw.transferLeader(2n));
    leader.applyCommitted();
    const lastIndex = leader.raft.log.lastIndex();
    expect(membershipOf(leader)).toBe("1 2 && 1 2 | 3");
    leader.tick(10);
    expect(leader.node.status().leadTransferee).toBeUndefined();
    leader.tick();
    expect(leader.raft.log.lastIndex()).toBe(lastIndex + 1n);
  });

  test("is exempt from the limit on uncommitted data", () => {
    const leader = new TestNode(1n, {
      voters: [1n, 2n],
      autoApply: false,
      config: { maxUncommittedSize: 100, maxSizePerMsg: 100 },
    });
    leader.forceLeader();
    leader.settle();
    leader.step(newMessage(MessageType.MsgAppendResponse, 1n, { from: 2n, term: 1n, index: 1n }));
    leader.settle();
    leader.applyCommitted();
    leader.proposeConfChange(change("l3", Implicit));
    leader.settle();
    leader.step(newMessage(MessageType.MsgAppendResponse, 1n, { from: 2n, term: 1n, index: 2n }));
    leader.settle();
    leader.propose("x".repeat(1_000));
    expect(leader.propose("y")).toEqual({ accepted: false, reason: "uncommittedLimit" });
    leader.applyCommitted();
    expect(leader.raft.log.lastIndex()).toBe(4n);
  });
});

describe("replacing the leader", () => {
  test("the leader steps down when the joint configuration is left", () => {
    const network = networkOf();
    proposeChange(network, change("v4 r1"));
    expect(membershipOf(network.node(2))).toBe("2 3 4");
    expect(network.node(1).role).toBe("follower");
    network.campaign(4);
    expect(network.node(4).role).toBe("leader");
  });

  test("the leader can transfer leadership while the configuration is joint", () => {
    const network = networkOf();
    proposeChange(network, change("v4 r1", Explicit));
    network.tick(2);
    network.node(1).act((raw) => raw.transferLeader(4n));
    network.settle();
    expect(network.leader).toBe(network.node(4));
    proposeChange(network, leaveJoint());
    expect(network.nodes.slice(0, 4).map(membershipOf)).toEqual(["2 3 4", "2 3 4", "2 3 4", "2 3 4"]);
  });
});

describe("a proposed change", () => {
  function lastEntry(node: TestNode): { entryType: EntryType; empty: boolean } {
    const { log } = node.raft;
    const [entry] = log.slice(log.lastIndex(), log.lastIndex() + 1n, 0, {
      canAsync: false,
      purpose: "other",
    });
    return { entryType: entry?.entryType ?? EntryType.EntryNormal, empty: entry?.data.length === 0 };
  }

  test.each([Explicit, Implicit])(
    "without changes leaves the joint configuration, even with transition %s",
    (transition) => {
      const network = networkOf();
      proposeChange(network, change("v4", Explicit));
      proposeChange(network, change("", transition));
      expect(membershipOf(network.node(1))).toBe("1 2 3 4");
    },
  );

  test("that is rejected for its size does not block later ones", () => {
    const leader = new TestNode(1n, {
      voters: [1n, 2n],
      config: { maxUncommittedSize: 10, maxSizePerMsg: 10 },
    });
    leader.forceLeader();
    leader.settle();
    leader.step(newMessage(MessageType.MsgAppendResponse, 1n, { from: 2n, term: 1n, index: 1n }));
    leader.settle();
    leader.propose("0123456789");
    expect(leader.proposeConfChange(change("v3"))).toEqual({ accepted: false, reason: "uncommittedLimit" });
    leader.step(newMessage(MessageType.MsgAppendResponse, 1n, { from: 2n, term: 1n, index: 2n }));
    leader.settle();
    leader.proposeConfChange(change("v3"));
    expect(lastEntry(leader)).toEqual({ entryType: EntryType.EntryConfChangeV2, empty: false });
  });
});

describe("a loop whose joint membership is left automatically", () => {
  /** Runs a sole voter's loop through a joint change, and passes it the entries that have no data. */
  function runJointChange(onEmptyChange: (leader: TestNode, entry: Entry) => void): TestNode {
    const leader = new TestNode(1n, { voters: [1n], autoApply: false }).forceLeader();
    leader.settle();
    leader.applyCommitted();
    leader.proposeConfChange(change("l2 l3"));
    for (let round = 0; round < 10; round += 1) {
      leader.committed.length = 0;
      leader.settle();
      for (const entry of leader.committed) {
        if (entry.data.length > 0) leader.applyConfChange(entry);
        else onEmptyChange(leader, entry);
      }
      leader.node.advanceApply();
    }
    return leader;
  }

  test("is stopped if it skips entries without data, instead of appending without end", () => {
    expect(() => runJointChange(() => {})).toThrow(/leaves the joint membership.*test entryType/);
  });

  test("may report an entry as applied just before it applies the change", () => {
    const leader = runJointChange((node, entry) => {
      node.node.advanceApply();
      if (membershipOf(node).includes("&&")) node.applyConfChange(entry);
    });
    expect(membershipOf(leader)).toBe("1 | 2 3");
  });
});
