// The interface through which the transport delivers messages to a node. They are queued until the node's next cycle.

import type { Message } from "../../../gen/eraftpb_pb.js";
import { givenId } from "../../core/input/given-id.js";
import type { NodeId } from "../../core/types.js";
import type { Peers } from "../membership/peers.js";
import type { NodeContext } from "../node-context.js";
import type { StateMachine } from "../ports/state-machine.js";
import type { PeerInbox } from "../ports/transport.js";
import { machineChunks } from "../receipts/receipt-section.js";
import { nodeStopped } from "../requests/request-errors.js";
import type { Inbox } from "./inbox.js";

export interface NodeInboxOptions {
  readonly id: NodeId;
  readonly inbox: Inbox;
  readonly peers: Pick<Peers, "admits" | "hasRemoved">;
  readonly stateMachine: Pick<StateMachine, "findSnapshotDamage">;
  /** False once the node has ended. */
  readonly open: () => boolean;
  /** Schedules a cycle for the messages that were just queued. */
  readonly received: () => void;
  readonly reportedRemoved: () => void;
  readonly isAsleep: () => boolean;
}

export class NodeInbox implements PeerInbox {
  readonly id: NodeId;

  constructor(
    private readonly context: NodeContext,
    private readonly options: NodeInboxOptions,
  ) {
    this.id = options.id;
  }

  get isClosed(): boolean {
    return !this.options.open();
  }

  admits(from: NodeId): boolean {
    return !this.isClosed && this.options.peers.admits(givenId(from));
  }

  hasRemoved(id: NodeId): boolean {
    return this.options.peers.hasRemoved(givenId(id));
  }

  step(messages: readonly Message[]): void {
    const { open, inbox } = this.options;
    if (!open()) throw nodeStopped("it does not accept messages");
    try {
      inbox.offer(messages);
    } catch (error) {
      this.context.metrics.count("inboxRejections");
      throw error;
    }
    this.options.received();
  }

  async findSnapshotDamage(body: AsyncIterable<Uint8Array>): Promise<string | undefined> {
    return this.options.stateMachine.findSnapshotDamage?.(machineChunks(this.#whileOpen(body)));
  }

  /** A node that stops must not wait until a large body has been read. */
  async *#whileOpen(body: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    for await (const chunk of body) {
      if (this.isClosed) throw nodeStopped("it does not accept snapshots");
      yield chunk;
    }
  }

  reportUnreachable(id: NodeId): void {
    this.options.inbox.report({ kind: "unreachable", id: givenId(id) });
    this.context.wake();
  }

  /** Sleeping groups are woken through `PeerLiveness`, a few at a time. */
  reportDown(): void {
    if (!this.options.isAsleep()) this.context.wake();
  }

  reportSnapshot(id: NodeId, delivered: boolean): void {
    this.options.inbox.report({ kind: "snapshot", id: givenId(id), delivered });
    this.context.wake();
  }

  reportRemoved(): void {
    if (this.options.open()) this.options.reportedRemoved();
  }
}
