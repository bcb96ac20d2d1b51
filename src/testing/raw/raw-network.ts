// Carries messages between RawNodes, synchronously and only when the test says so.

import { type Message, MessageType } from "../../gen/eraftpb_pb.js";
import type { NodeId } from "../../raft/core/types.js";
import { requireInteger } from "../arguments.js";
import { Partitions } from "../partitions.js";
import type { MessageFilter, RawTestNode } from "./raw-test-node.js";

const MAX_ROUNDS = 10_000;

export class RawNetwork<N extends RawTestNode = RawTestNode> {
  /** Every message that was delivered, in order. */
  readonly delivered: Message[] = [];
  /** While true, the sender of a snapshot is notified whether it was delivered, as a transport must do. */
  reportsSnapshots = true;
  readonly #nodes = new Map<NodeId, N>();
  readonly #partitions = new Partitions();
  #filters: MessageFilter[] = [];

  /** Adds a node, or replaces the one with the same id. Messages to ids without a node are lost. */
  add(node: N): void {
    this.#nodes.set(node.id, node);
  }

  /** @throws RangeError if there is no such node. */
  node(id: NodeId | number): N {
    const node = this.#nodes.get(BigInt(id));
    if (node === undefined) throw new RangeError(`there is no node ${id}`);
    return node;
  }

  get nodes(): N[] {
    return [...this.#nodes.values()];
  }

  /** The leader with the highest term, if there is one. */
  get leader(): N | undefined {
    const leaders = this.nodes.filter(({ role }) => role === "leader");
    return leaders.sort((a, b) => Number(b.node.raft.term - a.node.raft.term))[0];
  }

  /** The messages in flight, grouped by sender. */
  get messages(): readonly Message[] {
    return this.nodes.flatMap((node) => node.messages);
  }

  /** Ticks every node, and delivers all messages after each tick. To leave the messages in flight, use `node(id).tick()`. */
  tick(ticks = 1): void {
    for (let left = requireInteger("ticks", ticks, 0); left > 0; left -= 1) {
      for (const node of this.nodes) node.tick();
      this.settle();
    }
  }

  /** Delivers the selected messages in flight, by default all, and returns those that arrived. Responses stay in flight. */
  deliver(select?: MessageFilter): Message[] {
    const before = this.delivered.length;
    for (const message of this.#take(select)) this.#carry(message);
    for (const node of this.nodes) node.settle();
    return this.delivered.slice(before);
  }

  /** Drops the selected messages in flight, by default all, and returns them. */
  drop(select?: MessageFilter): Message[] {
    const dropped = this.#take(select);
    for (const message of dropped) this.#report(message, "failure");
    return dropped;
  }

  /** Delivers messages until none is in flight. */
  settle(): void {
    for (let round = 0; round < MAX_ROUNDS; round += 1) {
      if (this.messages.length === 0) return;
      this.deliver();
    }
    throw new Error(`messages are still in flight after ${MAX_ROUNDS} rounds of delivery`);
  }

  /** Drops all messages between different groups from now on. Nodes that are not listed form one more group. */
  partition(...groups: readonly (readonly (NodeId | number)[])[]): void {
    this.#partitions.split(groups.map((group) => group.map((id) => this.node(id).id)));
  }

  /** Drops all messages to and from this node from now on. */
  isolate(id: NodeId | number): void {
    this.#partitions.isolate(BigInt(id));
  }

  /** Drops every message for which `keep` returns false from now on. */
  filter(keep: MessageFilter): void {
    this.#filters.push(keep);
  }

  /** Removes all partitions and filters. */
  heal(): void {
    this.#partitions.heal();
    this.#filters = [];
  }

  #take(select: MessageFilter | undefined): Message[] {
    return this.nodes.flatMap((node) => node.takeMessages(select));
  }

  #carry(message: Message): void {
    const passes =
      this.#partitions.connects(message.from, message.to) && this.#filters.every((keep) => keep(message));
    const target = passes ? this.#nodes.get(message.to) : undefined;
    if (target !== undefined) {
      this.delivered.push(message);
      target.node.step(message);
    }
    this.#report(message, target === undefined ? "failure" : "finish");
  }

  #report({ msgType, from, to }: Message, status: "finish" | "failure"): void {
    if (!this.reportsSnapshots || msgType !== MessageType.MsgSnapshot) return;
    this.#nodes.get(from)?.node.reportSnapshot(to, status);
  }
}
