import { describe, expect, test } from "vitest";
import {
  isLocalMessage,
  MemoryStorage,
  type Message,
  MessageType,
  newMessage,
  newNormalEntry,
} from "../../../../src/raft/core/index.js";
import { changeV1 } from "../../../support/conf-changes.js";
import { Network } from "../../../support/network.js";
import { bytes, TestNode, text } from "../../../support/test-node.js";

const VOTERS = [1n, 2n, 3n];
const ALL_TYPES = Object.values(MessageType).filter((value) => typeof value === "number");
const LOCAL = ["MsgHup", "MsgBeat", "MsgUnreachable", "MsgSnapStatus", "MsgCheckQuorum"];

describe("step", () => {
  test.each(ALL_TYPES.map((msgType) => ({ msgType, name: MessageType[msgType] })))(
    "accepts $name only if it is not a local message",
    ({ msgType, name }) => {
      const local = LOCAL.includes(name);
      expect(isLocalMessage(msgType)).toBe(local);
      for (const role of ["follower", "candidate", "leader"]) {
        const node = new TestNode(1n, { voters: VOTERS });
        if (role === "leader") node.forceLeader();
        if (role === "candidate") node.forceCandidate();
        const before = node.node.status();
        const message = newMessage(msgType, 1n, { from: 2n, term: node.raft.term + 1n });
        const outcome = node.act((raw) => raw.step(message));
        expect(outcome.accepted || outcome.reason !== "localMessage").toBe(!local);
        if (local) expect(node.node.status()).toEqual(before);
      }
    },
  );

  test.each([
    { what: "without a term", fields: { from: 2n, term: 0n } },
    { what: "without a sender", fields: { from: 0n, term: 9n } },
    { what: "from the node's own id", fields: { from: 1n, term: 9n } },
  ])("ignores an invalid message of any type in any role ($what)", ({ fields }) => {
    const requests = ["MsgPropose", "MsgReadIndex", "MsgTransferLeader"];
    for (const msgType of ALL_TYPES.filter((type) => !requests.includes(MessageType[type] ?? ""))) {
      for (const role of ["follower", "candidate", "leader"]) {
        const node = new TestNode(1n, { voters: VOTERS, term: 3n });
        if (role === "leader") node.forceLeader();
        if (role === "candidate") node.forceCandidate();
        node.settle();
        const before = node.node.status();
        node.act((raw) => raw.step(newMessage(msgType, 1n, fields)));
        expect(node.node.status(), `${MessageType[msgType]} to a ${role}`).toEqual(before);
      }
    }
  });

  test("accepts a forwarded transfer request only if it has a term", () => {
    const leader = new TestNode(1n, { voters: VOTERS }).forceLeader();
    leader.takeMessages();
    const wish = (from: bigint, term: bigint) =>
      leader.act((raw) => raw.step(newMessage(MessageType.MsgTransferLeader, 1n, { from, term })));
    const { term } = leader.raft;
    wish(2n, 0n);
    expect(leader.trace.at(-1)).toMatchObject({ type: "messageIgnored", reason: "malformed" });
    expect(leader.node.status().leadTransferee).toBeUndefined();
    // A follower may forward a transfer to this node, which already leads.
    wish(1n, term);
    expect(leader.trace.at(-1)).toMatchObject({ type: "messageIgnored", reason: "alreadyThere" });
    wish(2n, term);
    expect(leader.node.status().leadTransferee).toBe(2n);
  });
});

describe("a read", () => {
  test("on a single-voter leader completes in one Ready", () => {
    const node = new TestNode(1n, { storage: MemoryStorage.withConfState({ voters: [1n] }) }).forceLeader();
    node.settle();
    node.act((raw) => raw.readIndex(bytes("somedata")));
    expect(node.node.hasReady()).toBe(true);
    const ready = node.node.ready();
    expect(ready.readStates).toEqual([{ index: 2n, requestCtx: bytes("somedata") }]);
    node.act((raw) => raw.advance(ready));
    expect(node.node.hasReady()).toBe(false);
    expect(node.node.ready().readStates).toEqual([]);
  });

  test("is forwarded by a deposed leader with its original sender and no term", () => {
    const network = Network.ofSize(3);
    network.campaign(1);
    const forwarded: Message[] = [];
    for (const id of [2n, 3n]) {
      network.node(id).act((raw) => raw.readIndex(bytes("testdata")));
      const messages = network.node(id).takeMessages();
      expect(messages).toMatchObject([{ msgType: MessageType.MsgReadIndex, from: id, to: 1n, term: 0n }]);
      forwarded.push(...messages);
    }
    network.campaign(3);
    const deposed = network.node(1);
    for (const message of forwarded) deposed.act((raw) => raw.step(message));
    expect(deposed.takeMessages()).toMatchObject([
      {
        msgType: MessageType.MsgReadIndex,
        from: 2n,
        to: 3n,
        term: 0n,
        entries: [{ data: bytes("testdata") }],
      },
      {
        msgType: MessageType.MsgReadIndex,
        from: 3n,
        to: 3n,
        term: 0n,
        entries: [{ data: bytes("testdata") }],
      },
    ]);
    // The response goes to node 2, not to the intermediate node.
    for (const message of forwarded.slice(0, 1)) deposed.act((raw) => raw.step(message));
    network.settle();
    expect(network.node(2).readStates.map(({ requestCtx }) => text(requestCtx))).toEqual(["testdata"]);
    expect(deposed.readStates).toEqual([]);
  });
});

describe("a proposal", () => {
  test("is forwarded by a follower unless forwarding is disabled", () => {
    const network = Network.of(
      VOTERS.map(
        (id) => new TestNode(id, { voters: VOTERS, config: { disableProposalForwarding: id === 3n } }),
      ),
    );
    network.campaign(1);
    network.propose(2, "passed on");
    expect(network.node(3).propose("kept")).toEqual({ accepted: false, reason: "forwardingDisabled" });
    network.propose(1, "of the leader");
    expect(network.node(3).committedData()).toEqual(["passed on", "of the leader"]);
  });

  test("is rejected at the uncommitted limit, and accepted after a commit", () => {
    const config = { maxUncommittedSize: 12, maxSizePerMsg: 12 };
    const node = new TestNode(1n, { voters: [1n], config }).forceLeader();
    node.settle();
    expect(node.propose("hello world!")).toMatchObject({ accepted: true });
    expect(node.propose("hello world!")).toEqual({ accepted: false, reason: "uncommittedLimit" });
    node.settle();
    expect(node.propose("hello world!")).toMatchObject({ accepted: true });
  });
});

describe("skipBcastCommit", () => {
  function committedBy(network: Network): bigint[] {
    return network.nodes.map(({ raft }) => raft.log.committed);
  }

  test("delays commit notifications, except for membership changes", () => {
    const network = Network.of(
      VOTERS.map((id) => new TestNode(id, { voters: VOTERS, config: { skipBcastCommit: id === 1n } })),
    );
    network.campaign(1);
    network.propose(1, "2");
    expect(committedBy(network)).toEqual([2n, 1n, 1n]);
    network.node(1).tick();
    network.settle();
    expect(committedBy(network)).toEqual([2n, 2n, 2n]);

    network.node(1).act((raw) => raw.skipBcastCommit(false));
    network.propose(1, "3");
    expect(committedBy(network)).toEqual([3n, 3n, 3n]);

    network.node(1).act((raw) => raw.skipBcastCommit(true));
    network.propose(1, "4");
    network.propose(1, "5");
    expect(committedBy(network)).toEqual([5n, 4n, 4n]);

    network.node(1).proposeConfChange(changeV1("r3"));
    network.settle();
    expect(committedBy(network)).toEqual([6n, 6n, 6n]);
  });
});

describe("runtime controls", () => {
  test.each([0n, 1n, 5n, 10_000n, -3n])("setPriority(%i) applies to the next campaign", (priority) => {
    const node = new TestNode(1n, { voters: VOTERS });
    node.act((raw) => raw.setPriority(priority));
    node.act((raw) => raw.campaign());
    expect(node.takeMessages()).toMatchObject([{ priority }, { priority }]);
  });

  test("forgetLeader() does not reset the election timer of a leaderless follower", () => {
    const node = new TestNode(1n, { voters: VOTERS });
    node.tick(9);
    node.act((raw) => raw.forgetLeader());
    node.tick();
    expect(node.role).toBe("candidate");
  });

  test.each(["leader", "candidate", "leaseBased"])("forgetLeader() has no effect on a %s node", (what) => {
    const lease = what === "leaseBased" ? ({ checkQuorum: true, readOnlyOption: "leaseBased" } as const) : {};
    const node = new TestNode(1n, { voters: VOTERS, config: lease });
    if (what === "leader") node.forceLeader();
    else if (what === "candidate") node.forceCandidate();
    else node.step(newMessage(MessageType.MsgHeartbeat, 1n, { from: 2n, term: 1n }));
    const before = node.node.status();
    node.act((raw) => raw.forgetLeader());
    expect(node.node.status()).toEqual(before);
  });

  test("reports about non-members are ignored", () => {
    const node = new TestNode(1n, { voters: VOTERS }).forceLeader();
    const before = node.node.status();
    node.act((raw) => raw.reportUnreachable(9n));
    node.act((raw) => raw.reportSnapshot(9n, "failure"));
    node.act((raw) => raw.adjustMaxInflightMsgs(9n, 1));
    expect(node.node.status()).toEqual(before);
  });
});

describe("the status", () => {
  test("includes every member's progress only on a leader", () => {
    const node = new TestNode(1n, { voters: [1n, 2n], learners: [3n] });
    expect(node.node.status()).toMatchObject({
      id: 1n,
      softState: { leaderId: 0n, raftState: "follower" },
      applied: 0n,
      lastIndex: 0n,
      promotable: true,
      leadTransferee: undefined,
      progress: undefined,
    });
    node.forceLeader();
    node.settle();
    node.step(newMessage(MessageType.MsgAppendResponse, 1n, { from: 2n, term: 1n, index: 1n, commit: 1n }));
    node.settle();
    const status = node.node.status();
    expect(status).toMatchObject({
      softState: { leaderId: 1n, raftState: "leader" },
      hardState: { term: 1n, vote: 1n, commit: 1n },
      applied: 1n,
      persisted: 1n,
      confState: { voters: [1n, 2n], learners: [3n] },
    });
    expect(status.progress).toMatchObject([
      { id: 1n, state: "Replicate", matched: 1n, nextIdx: 2n, learner: false, committedIndex: 1n },
      { id: 2n, state: "Replicate", matched: 1n, nextIdx: 2n, learner: false, committedIndex: 1n },
      { id: 3n, state: "Probe", matched: 0n, learner: true, committedIndex: 0n },
    ]);
  });
});

test("a follower forwards a proposal's entries unchanged", () => {
  const network = Network.ofSize(2);
  network.campaign(1);
  const entries = [newNormalEntry(0n, 0n, bytes("data"), bytes("context"))];
  network.node(2).act((raw) => raw.step(newMessage(MessageType.MsgPropose, 2n, { from: 9n, entries })));
  expect(network.node(2).takeMessages()).toMatchObject([
    {
      msgType: MessageType.MsgPropose,
      from: 9n,
      to: 1n,
      term: 0n,
      entries: [{ data: bytes("data"), context: bytes("context") }],
    },
  ]);
});
