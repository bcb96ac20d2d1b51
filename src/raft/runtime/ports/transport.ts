// The ports between the runtime and the network: messages to peers, messages from them, and their liveness.

import type { Message } from "../../../gen/eraftpb_pb.js";
import type { Cancel } from "../../../util/clock.js";
import type { NodeId } from "../../core/types.js";
import type { GroupQueue } from "../../shared/group-queue.js";

/** Sends messages to peers. Delivery is best effort, because Raft retries when necessary. */
export interface PeerTransport {
  /**
   * The largest command that can be sent. A larger one would reach no peer and block all later entries. If absent, there is no
   * limit.
   */
  readonly maxCommandBytes?: number | undefined;
  /**
   * Describes, beginning with the address, why no member can be added there. Returns undefined for a valid address. If absent, all
   * addresses are valid.
   */
  addressProblem?(address: string): string | undefined;
  /**
   * Whether the peer's process has evidently ended: it has no connection to this one and refuses new ones. Silence is not enough. A
   * transport that implements this calls `PeerInbox.reportDown`. If absent, elections always wait for the timeout.
   */
  isDown?(id: NodeId): boolean;
  /**
   * Queues each message for its `to`. Never blocks or throws. Messages that do not fit are dropped and reported. A forwarded
   * MsgReadIndex or MsgTransferLeader has another node's `from`.
   */
  send(messages: readonly Message[]): void;
  /** Sets the members' addresses. Takes effect immediately, and disconnects peers that are no longer listed. */
  setMembers(addresses: ReadonlyMap<NodeId, string>): void;
  close(): Promise<void>;
}

/**
 * Reports whether the other members' processes are alive, without using this group's messages, so that the group can sleep while
 * they are. Listeners are notified about one process at a time, and never from within `watch` or `isAlive`.
 */
export interface PeerLiveness {
  /** Whether messages got through in both directions within the last election timeout. False if the peer is unknown. */
  isAlive(id: NodeId): boolean;
  /**
   * Calls `listener` on every change. A restarted process is reported as lost and then as alive, however fast it restarted.
   * @param leads whether the watcher leads a group with this peer. The peer may not know that yet, and then sends nothing.
   */
  watch(listener: (id: NodeId, isAlive: boolean) => void, leads?: (id: NodeId) => boolean): Cancel;
  /** The queue in which the groups take turns to react. Default: all groups react at once. */
  readonly queue?: GroupQueue | undefined;
}

/** The interface through which a transport delivers messages and reports to a node. */
export interface PeerInbox {
  readonly id: NodeId;
  /**
   * Whether messages from this node are accepted. Only nodes known to be removed are rejected: after downtime, the leader may be
   * a node that joined meanwhile, and this node can learn that only from its messages.
   */
  admits(from: NodeId): boolean;
  /** True if this node has stopped or failed and accepts no more messages. */
  readonly isClosed?: boolean | undefined;
  /** Whether the node is rejected because it was removed, in which case it should be notified. If absent, the reason is unknown. */
  hasRemoved?(id: NodeId): boolean;
  /**
   * Queues all of the messages or none.
   * @throws RaftNodeError `inboxFull` if they do not fit, `nodeStopped` after a stop.
   */
  step(messages: readonly Message[]): void;
  /** See `StateMachine.findSnapshotDamage`. A transport refuses a damaged snapshot instead of passing its message to `step`. */
  findSnapshotDamage?(body: AsyncIterable<Uint8Array>): Promise<string | undefined>;
  /** Reports that a message to this peer could not be delivered. */
  reportUnreachable(id: NodeId): void;
  /** Reports that `PeerTransport.isDown` has become true for this peer. */
  reportDown?(id: NodeId): void;
  /** Reports whether the snapshot announced by a MsgSnapshot was delivered. */
  reportSnapshot(id: NodeId, delivered: boolean): void;
  /** Reports that a member has responded that this node was removed. If absent, such responses are ignored. */
  reportRemoved?(): void;
}
