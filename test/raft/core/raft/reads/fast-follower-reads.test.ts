// With `fastFollowerReads`, a follower's request counts as its confirmation of the leader (decision 0056).

import { expect, test } from "vitest";
import { type Message, MessageType } from "../../../../../src/raft/core/index.js";
import { change } from "../../../../support/conf-changes.js";
import { Network } from "../../../../support/network.js";
import { fromPeer } from "../../../../support/peer-messages.js";
import { bytes, TestNode, type TestNodeOptions } from "../../../../support/test-node.js";

const AT_ONCE = ["MsgReadIndexResp"];
const ROUND = ["MsgHeartbeat"];

/** Returns a group that node 1 leads. */
function ledByOne(size: number, config: TestNodeOptions["config"] = {}): Network {
  const network = Network.ofSize(size, { config: { fastFollowerReads: true, ...config } });
  network.campaign(1);
  return network;
}

function requestOf(follower: TestNode): Message[] {
  follower.act((raw) => raw.readIndex(bytes("read")));
  return follower.takeMessages();
}

function deliver(messages: readonly Message[], to: TestNode): Message[] {
  for (const message of messages) to.step(message);
  return to.takeMessages();
}

function typesOf(messages: readonly Message[]): string[] {
  return [...new Set(messages.map(({ msgType }) => MessageType[msgType]))];
}

/** Returns the types of the messages with which node 1 reacts to a read on node 2. */
function reaction(network: Network): string[] {
  return typesOf(deliver(requestOf(network.node(2)), network.node(1)));
}

test("a read on one of three voters takes two messages, and sees a write that it has missed", () => {
  const network = ledByOne(3);
  const follower = network.node(2);
  network.isolate(2);
  network.propose(1, "missed");
  deliver(deliver(requestOf(follower), network.node(1)), follower);
  expect(follower.readStates).toEqual([{ index: 2n, requestCtx: bytes("read") }]);
});

test.each([
  { group: "two voters", size: 2, changes: [], sent: AT_ONCE },
  { group: "four voters", size: 4, changes: [], sent: ROUND },
  { group: "five voters", size: 5, changes: [], sent: ROUND },
  { group: "three voters and another learner", size: 4, changes: ["l4"], sent: AT_ONCE },
  { group: "a learner that asks", size: 3, changes: ["l2"], sent: ROUND },
  { group: "a removed node that asks", size: 3, changes: ["r2"], sent: ROUND },
  { group: "a leader that is no voter", size: 3, changes: ["l1"], sent: ROUND },
  { group: "a majority in both halves", size: 4, changes: ["l4"], joint: "v4 l3", sent: AT_ONCE },
  { group: "a majority only in the old half", size: 4, changes: ["l4"], joint: "v4 l2", sent: ROUND },
  { group: "a majority only in the new half", size: 4, changes: ["l2"], joint: "v2 l4", sent: ROUND },
])("with $group, the leader sends $sent", ({ size, changes, joint, sent }) => {
  const network = ledByOne(size, { stepDownOnRemoval: false });
  const { node } = network.node(1);
  for (const step of changes) node.applyConfChange(change(step));
  if (joint !== undefined) node.applyConfChange(change(joint));
  expect(reaction(network).filter((type) => type !== "MsgAppend")).toEqual(sent);
});

test.each([1n, 2n])("a read takes a round if node %d does not set the option", (plain) => {
  const voters = [1n, 2n, 3n];
  const network = Network.of(
    voters.map((id) => new TestNode(id, { voters, config: id === plain ? {} : { fastFollowerReads: true } })),
  );
  network.campaign(1);
  expect(reaction(network)).toEqual(ROUND);
});

test.each([2, 3])("a request of node 2 that node %d relays takes a round", (relay) => {
  const network = ledByOne(3);
  const relayed = deliver(requestOf(network.node(2)), network.node(relay));
  expect(typesOf(deliver(relayed, network.node(1)))).toEqual(ROUND);
});

test("a request of a later term does not confirm a deposed leader", () => {
  const network = ledByOne(3);
  network.isolate(1);
  network.campaign(3);
  expect(reaction(network)).toEqual(ROUND);
});

test("a request of an earlier term takes a round", () => {
  const network = ledByOne(3);
  const late = requestOf(network.node(2));
  network.campaign(3);
  expect(typesOf(deliver(late, network.node(3)))).toEqual(ROUND);
});

test("a leader does not respond before it has committed in its term", () => {
  const network = Network.ofSize(3, { config: { fastFollowerReads: true } });
  network.ignore(MessageType.MsgAppendResponse);
  network.campaign(1);
  expect(network.node(2).raft.role).toMatchObject({ leader: 1n });
  expect(reaction(network)).toEqual([]);
});

test.each(["safe", "leaseBased"] as const)(
  "in %s mode, a late request confirms no read of a deposed leader",
  (readOnlyOption) => {
    const network = ledByOne(3, { readOnlyOption, checkQuorum: true });
    const deposed = network.node(1);
    const late = requestOf(network.node(2));
    network.isolate(1);
    network.node(3).step(fromPeer(network.node(3), 1, MessageType.MsgTimeoutNow));
    network.settle();
    expect(network.node(3).role).toBe("leader");

    requestOf(deposed);
    expect(typesOf(deliver(late, deposed))).toEqual(AT_ONCE);
    requestOf(deposed);
    expect(deposed.readStates).toEqual([]);
  },
);
