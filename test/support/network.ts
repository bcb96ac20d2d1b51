// The RawNode network of `raft-node/testing`, with the shortcuts that raft-rs's scenarios use.

import { type Message, MessageType, type NodeId, newMessage } from "../../src/raft/core/index.js";
import { nodeIds } from "../../src/testing/arguments.js";
import { RawNetwork } from "../../src/testing/raw/raw-network.js";
import { TestNode, type TestNodeOptions } from "./test-node.js";

export class Network extends RawNetwork<TestNode> {
  /** The scenarios report the outcome of snapshots themselves. */
  override reportsSnapshots = false;

  /** Creates the voters 1 to `size`. */
  static ofSize(size: number, options: TestNodeOptions = {}): Network {
    const voters = nodeIds(size);
    return Network.of(voters.map((id) => new TestNode(id, { voters, ...options })));
  }

  /** Connects the given nodes. Members that are not among them are down. */
  static of(nodes: readonly TestNode[]): Network {
    const network = new Network();
    for (const node of nodes) network.add(node);
    return network;
  }

  /** Steps messages, which may be local ones, and delivers everything that follows. */
  send(...messages: Message[]): void {
    for (const message of messages) this.nodes.find(({ id }) => id === message.to)?.step(message);
    this.settle();
  }

  campaign(id: NodeId | number): void {
    this.send(newMessage(MessageType.MsgHup, BigInt(id), { from: BigInt(id) }));
  }

  /** Makes the node campaign without a pre-vote, as in a leadership transfer. */
  timeoutNow(id: NodeId | number, from: NodeId | number): void {
    const target = this.node(id);
    this.send(
      newMessage(MessageType.MsgTimeoutNow, target.id, { from: BigInt(from), term: target.raft.term }),
    );
  }

  propose(id: NodeId | number, data: string): void {
    this.node(id).propose(data);
    this.settle();
  }

  /** Drops all messages between the two nodes. */
  cut(one: NodeId | number, other: NodeId | number): void {
    const [a, b] = [BigInt(one), BigInt(other)];
    this.filter(({ from, to }) => !((from === a && to === b) || (from === b && to === a)));
  }

  /** Drops all messages of this type. */
  ignore(type: MessageType): void {
    this.filter(({ msgType }) => msgType !== type);
  }
}
