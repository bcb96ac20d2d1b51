// An in-memory network. Every message is encoded and decoded, and the test decides which ones are delivered.
// Nodes are found by id; their addresses are ignored.

import { fromBinary, toBinary } from "@bufbuild/protobuf";
import { type Message, MessageSchema, MessageType } from "../gen/eraftpb_pb.js";
import { type SnapshotDescriptor, SnapshotDescriptorSchema } from "../gen/records/raft_pb.js";
import type { NodeId } from "../raft/core/types.js";
import type { SnapshotStore } from "../raft/runtime/ports/snapshot-store.js";
import type { PeerInbox, PeerTransport } from "../raft/runtime/ports/transport.js";
import type { Clock } from "../util/clock.js";
import { Partitions } from "./partitions.js";

interface Station {
  readonly inbox: PeerInbox;
  readonly snapshots: SnapshotStore;
  /** The nodes it has received messages from. It can respond to them, because a real message carries the sender's address. */
  readonly heardFrom: Set<NodeId>;
}

/** Connects nodes in memory, in place of the real transport. */
export class MemoryNetwork {
  readonly #stations = new Map<NodeId, Station>();
  readonly #partitions = new Partitions();
  /** The deliveries that wait for each paused node. */
  readonly #paused = new Map<NodeId, (() => void)[]>();
  /** Return false to drop a message. */
  filter: (message: Message) => boolean = () => true;
  /** Returns the delay of the next message. Varying delays reorder messages. Default: no delay. */
  latencyMs: () => number = () => 0;
  /** The peer addresses that each node last passed to its transport. */
  readonly members = new Map<NodeId, ReadonlyMap<NodeId, string>>();

  constructor(private readonly clock: Clock) {}

  /** Drops all messages to and from this node until `heal` is called. */
  isolate(id: NodeId): void {
    this.#partitions.isolate(id);
  }

  /** Drops all messages between different groups. Nodes that are not listed form one more group. */
  partition(...groups: readonly (readonly NodeId[])[]): void {
    this.#partitions.split(groups);
  }

  /** Returns false if `isolate` or `partition` separates the two nodes. */
  connects(from: NodeId, to: NodeId): boolean {
    return this.#partitions.connects(from, to);
  }

  /** Removes all partitions and the filter. */
  heal(): void {
    this.#partitions.heal();
    this.filter = () => true;
  }

  /**
   * Returns the `transport` option for a RaftNode.
   * @param snapshots the node's store. Snapshot bodies are copied from the sender's store to the receiver's.
   * @param record receives one line for each use of the transport.
   */
  connect(
    snapshots: SnapshotStore,
    record: (event: string) => void = () => {},
  ): (inbox: PeerInbox) => PeerTransport {
    return (inbox: PeerInbox): PeerTransport => {
      const station: Station = { inbox, snapshots, heardFrom: new Set() };
      this.#stations.set(inbox.id, station);
      return {
        send: (messages) => {
          for (const message of messages) {
            record(`send ${MessageType[message.msgType]} to ${message.to} index=${message.index}`);
            this.#carry(station, message);
          }
        },
        setMembers: (addresses) => {
          // A dead process sends nothing.
          if (this.#stations.get(inbox.id) !== station) return;
          this.members.set(inbox.id, addresses);
          record(`setMembers ${[...addresses.keys()].join(",")}`);
        },
        close: async () => {
          record("transport.close");
          if (this.#stations.get(inbox.id) === station) this.#stations.delete(inbox.id);
        },
      };
    };
  }

  /** Removes a node, as a crash does. Its messages in flight are lost. */
  disconnect(id: NodeId): void {
    this.#stations.delete(id);
  }

  /** @internal Holds back the messages for a node until `resume`. */
  pause(id: NodeId): void {
    if (!this.#paused.has(id)) this.#paused.set(id, []);
  }

  /** @internal */
  resume(id: NodeId): void {
    const deliveries = this.#paused.get(id) ?? [];
    this.#paused.delete(id);
    for (const deliver of deliveries) this.clock.soon(deliver);
  }

  /** Returns the inbox of a connected node, so that a test can inject messages. */
  inboxOf(id: NodeId): PeerInbox {
    const station = this.#stations.get(id);
    if (station === undefined) throw new Error(`node ${id} is not connected`);
    return station.inbox;
  }

  #carry(from: Station, message: Message): void {
    const bytes = toBinary(MessageSchema, message);
    this.#afterLatency(message.to, () => {
      const to = this.#stations.get(message.to);
      const known =
        this.members.get(from.inbox.id)?.has(message.to) === true || from.heardFrom.has(message.to);
      // A closed transport no longer reports to its node.
      if (this.#stations.get(from.inbox.id) !== from) return;
      const arrives =
        to !== undefined && known && this.connects(from.inbox.id, message.to) && this.filter(message);
      if (!arrives || !to.inbox.admits(from.inbox.id)) {
        if (arrives && to.inbox.hasRemoved?.(from.inbox.id) === true) from.inbox.reportRemoved?.();
        reportLost(from, message);
        return;
      }
      to.heardFrom.add(from.inbox.id);
      const delivered = fromBinary(MessageSchema, bytes);
      // An empty body is not transferred.
      if (message.msgType === MessageType.MsgSnapshot && descriptorIn(delivered).sizeBytes > 0n) {
        void this.#carrySnapshot(from, to, delivered);
        return;
      }
      try {
        to.inbox.step([delivered]);
        if (message.msgType === MessageType.MsgSnapshot) from.inbox.reportSnapshot(message.to, true);
      } catch {
        reportLost(from, message);
      }
    });
  }

  #afterLatency(to: NodeId, deliver: () => void): void {
    const arrive = (): void => {
      const held = this.#paused.get(to);
      if (held === undefined) deliver();
      else held.push(deliver);
    };
    const delayMs = this.latencyMs();
    if (delayMs > 0) this.clock.after(delayMs, arrive);
    else this.clock.soon(arrive);
  }

  async #carrySnapshot(from: Station, to: Station, message: Message): Promise<void> {
    try {
      const descriptor = descriptorIn(message);
      const reader = await from.snapshots.openRead(descriptor.snapshotId);
      try {
        const receiver = await to.snapshots.receive(descriptor);
        const held = receiver.receivedBytes;
        if (held < reader.sizeBytes) await receiver.write(held, await reader.read(held, reader.sizeBytes));
        await receiver.finish();
      } finally {
        await reader.close();
      }
      to.inbox.step([message]);
      from.inbox.reportSnapshot(message.to, true);
    } catch {
      from.inbox.reportSnapshot(message.to, false);
    }
  }
}

function reportLost({ inbox }: Station, { msgType, to }: Message): void {
  inbox.reportUnreachable(to);
  if (msgType === MessageType.MsgSnapshot) inbox.reportSnapshot(to, false);
}

function descriptorIn(message: Message): SnapshotDescriptor {
  return fromBinary(SnapshotDescriptorSchema, message.snapshot?.data ?? new Uint8Array(0));
}
