// Builds and inspects messages for scenarios that simulate the peers of a node under test.

import { type Message, MessageType, type NodeId, newMessage } from "../../src/raft/core/index.js";
import { TestNode, type TestNodeOptions } from "./test-node.js";

type Fields = Parameters<typeof newMessage>[2];

/** Returns a message from a peer, in the node's current term unless `fields` overrides it. */
export function fromPeer(
  node: TestNode,
  peer: NodeId | number,
  msgType: MessageType,
  fields?: Fields,
): Message {
  return newMessage(msgType, node.id, { from: BigInt(peer), term: node.raft.term, ...fields });
}

/** Returns an append response that acknowledges the log up to `index`. */
export function ack(node: TestNode, peer: NodeId | number, index: bigint, fields?: Fields): Message {
  return fromPeer(node, peer, MessageType.MsgAppendResponse, { index, ...fields });
}

/** Returns node 1 as a leader whose first entry the peers `acknowledging` have acknowledged. */
export function leaderOf(
  voters: readonly NodeId[],
  config: TestNodeOptions["config"] = {},
  acknowledging: readonly NodeId[] = voters.filter((id) => id !== 1n),
): TestNode {
  const leader = new TestNode(1n, { voters, config }).forceLeader();
  leader.takeMessages();
  for (const peer of acknowledging) leader.step(ack(leader, peer, 1n));
  leader.takeMessages();
  return leader;
}

/** Returns an append response that rejects `index`. The logs may match at `hint`. */
export function rejection(node: TestNode, peer: NodeId | number, index: bigint, hint: bigint): Message {
  return ack(node, peer, index, { reject: true, rejectHint: hint });
}

export function heartbeatResponse(node: TestNode, peer: NodeId | number, fields?: Fields): Message {
  return fromPeer(node, peer, MessageType.MsgHeartbeatResponse, fields);
}

export function ofType(messages: readonly Message[], msgType: MessageType): Message[] {
  return messages.filter((message) => message.msgType === msgType);
}

/** Formats an append with its previous entry, its entries as `index/term`, and its commit index: `1→2 after 4/2: 5/2, commit 4`. */
export function renderAppend({ from, to, index, logTerm, entries, commit }: Message): string {
  const carried = entries.map((entry) => `${entry.index}/${entry.term}`).join(" ");
  return `${from}→${to} after ${index}/${logTerm}: ${carried || "nothing"}, commit ${commit}`;
}
