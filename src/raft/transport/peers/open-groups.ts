// The groups that are open in this process, as the network sees them.

import type { Message } from "../../../gen/eraftpb_pb.js";
import { peerAddressProblem } from "../../../rpc/dialing/address.js";
import type { TransportError } from "../../../rpc/transport-errors.js";
import type { GroupId, NodeId } from "../../core/types.js";
import type { SnapshotStore } from "../../runtime/ports/snapshot-store.js";
import type { PeerInbox, PeerTransport } from "../../runtime/ports/transport.js";
import type { Addresses } from "./address-book.js";
import type { SendingGroup } from "./group-queues.js";

export interface OpenGroup {
  readonly id: GroupId;
  readonly inbox: PeerInbox;
  readonly snapshots: SnapshotStore;
  /** The tasks that currently have files of the group open. */
  readonly tasks: Set<GroupTask>;
}

/** A task that must end before its group is closed. */
export interface GroupTask {
  abort(reason: TransportError): void;
  readonly ended: Promise<void>;
}

/** Lets the receiving side look up the group that messages are addressed to. */
export interface OpenGroups {
  /** Returns undefined if the group is not open in this process. */
  find(id: GroupId): OpenGroup | undefined;
}

/** The operations that the shared transport performs for each group. */
export interface SharedServices {
  readonly maxCommandBytes: number;
  isDown(id: NodeId): boolean;
  send(group: GroupTransport, messages: readonly Message[]): void;
  setMembers(group: GroupTransport, addresses: Addresses): void;
  closeGroup(group: GroupTransport): Promise<void>;
  reportUnreachable(group: GroupTransport, peer: NodeId): void;
}

const NO_ADDRESSES: Addresses = new Map();

/** A group's view of the shared transport. It keeps minimal state, because there may be thousands of groups and most are idle. */
export class GroupTransport implements PeerTransport, OpenGroup, SendingGroup {
  members: Addresses = NO_ADDRESSES;
  isClosed = false;
  #tasks: Set<GroupTask> | undefined;
  #closing: Promise<void> | undefined;

  constructor(
    readonly id: GroupId,
    readonly inbox: PeerInbox,
    readonly snapshots: SnapshotStore,
    private readonly services: SharedServices,
  ) {}

  get maxCommandBytes(): number {
    return this.services.maxCommandBytes;
  }

  addressProblem(address: string): string | undefined {
    return peerAddressProblem(address);
  }

  isDown(id: NodeId): boolean {
    return this.services.isDown(id);
  }

  get tasks(): Set<GroupTask> {
    this.#tasks ??= new Set();
    return this.#tasks;
  }

  send(messages: readonly Message[]): void {
    this.services.send(this, messages);
  }

  setMembers(addresses: ReadonlyMap<NodeId, string>): void {
    this.services.setMembers(this, addresses);
  }

  close(): Promise<void> {
    this.#closing ??= this.services.closeGroup(this);
    return this.#closing;
  }

  reportUnreachable(peer: NodeId): void {
    this.services.reportUnreachable(this, peer);
  }

  reportSnapshot(to: NodeId, delivered: boolean): void {
    if (!this.isClosed) this.inbox.reportSnapshot(to, delivered);
  }

  reportRemoved(): void {
    if (!this.isClosed) this.inbox.reportRemoved?.();
  }

  async endTasks(reason: TransportError): Promise<void> {
    const tasks = [...(this.#tasks ?? [])];
    for (const task of tasks) task.abort(reason);
    await Promise.all(tasks.map(({ ended }) => ended));
  }
}
