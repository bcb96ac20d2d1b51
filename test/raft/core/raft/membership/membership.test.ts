// The effect of a membership change on quorums, campaigns and a removed leader. Nodes apply changes as they commit them.

import { describe, expect, test } from "vitest";
import { ConfChangeError, MessageType, newMessage } from "../../../../../src/raft/core/index.js";
import { change, changeV1 } from "../../../../support/conf-changes.js";
import { Network } from "../../../../support/network.js";
import { TestNode } from "../../../../support/test-node.js";

const VOTERS = [1n, 2n, 3n];

/** Returns the node's current membership. */
function membershipOf(node: TestNode): { voters: bigint[]; learners: bigint[] } {
  const { voters, learners } = node.node.status().confState;
  return { voters, learners };
}

describe("an applied change", () => {
  test.each([
    { what: "adds a voter", before: [1n], text: "v2", voters: [1n, 2n], learners: [] },
    { what: "adds a learner", before: [1n], text: "l2", voters: [1n], learners: [2n] },
    { what: "removes a voter", before: [1n, 2n], text: "r2", voters: [1n], learners: [] },
    { what: "demotes a voter", before: [1n, 2n], text: "l2", voters: [1n], learners: [2n] },
    { what: "ignores the removal of a non-member", before: [1n], text: "r9", voters: [1n], learners: [] },
  ])("$what", ({ before, text, voters, learners }) => {
    const node = new TestNode(1n, { voters: before });
    const confState = node.act((raw) => raw.applyConfChange(changeV1(text)));
    expect(confState).toMatchObject({ voters, learners });
    expect(membershipOf(node)).toEqual({ voters, learners });
  });

  test("removes a learner and leaves the voters alone", () => {
    const node = new TestNode(1n, { voters: [1n], learners: [2n] });
    node.act((raw) => raw.applyConfChange(changeV1("r2")));
    expect(membershipOf(node)).toEqual({ voters: [1n], learners: [] });
  });

  test("promotes a learner and keeps its progress", () => {
    const leader = new TestNode(1n, { voters: [1n], learners: [2n] }).forceLeader();
    leader.progress(2).maybeUpdate(1n);
    leader.act((raw) => raw.applyConfChange(changeV1("v2")));
    expect(membershipOf(leader)).toEqual({ voters: [1n, 2n], learners: [] });
    expect(leader.progress(2)).toMatchObject({ matched: 1n, isLearner: false });
  });

  test.each([
    { what: "the only voter", learners: [], text: "r1" },
    { what: "the only voter while there is a learner", learners: [2n], text: "r1" },
    { what: "the only voter by demoting it", learners: [2n], text: "l1" },
  ])("throws and changes nothing if it removes $what", ({ learners, text }) => {
    const node = new TestNode(1n, { voters: [1n], learners });
    expect(() => node.act((raw) => raw.applyConfChange(changeV1(text)))).toThrow(ConfChangeError);
    expect(membershipOf(node)).toEqual({ voters: [1n], learners });
    expect(node.raft.promotable).toBe(true);
  });

  test("commits entries that waited for the larger quorum (paper §6)", () => {
    const leader = new TestNode(1n, { voters: [1n, 2n] }).forceLeader();
    leader.proposeConfChange(changeV1("r2"));
    leader.settle();
    const removalIndex = leader.raft.log.lastIndex();
    leader.propose("hello");
    leader.settle();
    expect(leader.raft.log.committed).toBe(0n);

    const { term } = leader.raft;
    leader.step(newMessage(MessageType.MsgAppendResponse, 1n, { from: 2n, term, index: removalIndex }));
    leader.settle();

    expect(membershipOf(leader).voters).toEqual([1n]);
    expect(leader.committedData()).toContain("hello");
  });
});

describe("a new member", () => {
  test("counts as active for one election timeout, then its silence deposes the leader", () => {
    const leader = new TestNode(1n, { voters: [1n], config: { checkQuorum: true } }).forceLeader();
    leader.tick(9);
    leader.act((raw) => raw.applyConfChange(changeV1("v2")));
    leader.tick();
    expect(leader.role).toBe("leader");
    leader.tick(10);
    expect(leader.role).toBe("follower");
  });
});

describe("eligibility to campaign", () => {
  test.each([
    { voters: [1n], promotable: true },
    { voters: VOTERS, promotable: true },
    { voters: [], promotable: false },
    { voters: [2n, 3n], promotable: false },
  ])("node 1 with voters $voters (promotable: $promotable)", ({ voters, promotable }) => {
    const node = new TestNode(1n, { voters });
    expect(node.raft.promotable).toBe(promotable);
    expect(node.act((raw) => raw.campaign()).accepted).toBe(promotable);
  });

  test.each(["tick", "MsgHup", "MsgTimeoutNow"])("a learner does not campaign on %s", (how) => {
    const learner = new TestNode(2n, { voters: [1n], learners: [2n], term: 1n });
    if (how === "tick") learner.tick(100);
    else if (how === "MsgHup") learner.step(newMessage(MessageType.MsgHup, 2n));
    else learner.step(newMessage(MessageType.MsgTimeoutNow, 2n, { from: 1n, term: 1n }));
    expect(learner.role).toBe("follower");
    expect(learner.raft.term).toBe(1n);
    expect(learner.takeMessages()).toEqual([]);
  });

  test("the membership lists voters in id order", () => {
    expect(membershipOf(new TestNode(1n, { voters: [3n, 2n, 1n] })).voters).toEqual(VOTERS);
  });
});

describe("a learner", () => {
  function voterAndLearner(): Network {
    return Network.of([1n, 2n].map((id) => new TestNode(id, { voters: [1n], learners: [2n] })));
  }

  test("replicates the log but is not needed for commits", () => {
    const network = voterAndLearner();
    network.campaign(1);
    network.propose(1, "news");
    expect(network.node(2).committedData()).toEqual(["news"]);
    expect(network.node(1).progress(2).matched).toBe(network.node(2).raft.log.lastIndex());

    network.isolate(2);
    network.propose(1, "more");
    expect(network.node(1).committedData()).toEqual(["news", "more"]);
  });

  test("can lead once it has been promoted", () => {
    const network = voterAndLearner();
    network.campaign(1);
    network.node(1).proposeConfChange(changeV1("v2"));
    network.settle();
    expect(network.node(2).raft.promotable).toBe(true);
    network.node(2).timeOut();
    network.settle();
    expect(network.nodes.map(({ role }) => role)).toEqual(["follower", "leader"]);
  });

  test("votes for a candidate that has applied its promotion first", () => {
    const membership = { voters: [1n, 2n], learners: [3n] };
    const candidate = new TestNode(1n, membership);
    const learner = new TestNode(3n, membership);
    const network = Network.of([candidate, learner]);
    network.campaign(1);
    expect(candidate.role).toBe("candidate");

    candidate.act((raw) => raw.applyConfChange(changeV1("v3")));
    network.campaign(1);
    expect(candidate.role).toBe("leader");
    expect(learner.raft.promotable).toBe(false);
  });
});

describe("a committed change that is not applied", () => {
  test.each([
    { form: "V1", confChange: changeV1("r3") },
    { form: "V2", confChange: change("r3") },
  ])("blocks campaigns, including leadership transfers ($form)", ({ confChange }) => {
    const network = Network.ofSize(3, { autoApply: false });
    const [leader, second] = [network.node(1), network.node(2)];
    network.campaign(1);
    leader.applyCommitted();
    leader.proposeConfChange(confChange);
    network.settle();

    second.timeOut();
    network.settle();
    expect(second.role).toBe("follower");
    expect(second.trace).toContainEqual({ type: "campaignRefused", reason: "pendingConfChange" });

    leader.act((raw) => raw.transferLeader(2n));
    network.settle();
    expect(network.leader).toBe(leader);
    leader.tick(10);

    second.applyCommitted();
    leader.act((raw) => raw.transferLeader(2n));
    network.settle();
    expect(network.leader).toBe(second);

    expect(leader.act((raw) => raw.campaign())).toMatchObject({ reason: "pendingConfChange" });
    leader.applyCommitted();
    leader.timeOut();
    expect(leader.role).toBe("candidate");
  });
});

describe("a leader that is no longer a voter", () => {
  test("keeps leading as a learner without stepDownOnRemoval, and does not count itself", () => {
    const network = Network.ofSize(3, { config: { stepDownOnRemoval: false } });
    const leader = network.node(1);
    network.campaign(1);
    leader.proposeConfChange(changeV1("l1"));
    network.settle();
    network.propose(1, "by both others");
    expect(leader.role).toBe("leader");
    expect(network.node(2).committedData()).toEqual(["by both others"]);

    network.isolate(3);
    network.propose(1, "by one of them");
    expect(leader.committedData()).toEqual(["by both others"]);
  });
});
