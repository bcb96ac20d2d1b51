// A sleeping group sends no heartbeats, so a replica learns from its host which of the other members' processes are alive. This file
// derives from that whether a quorum is reachable and whether a former leader has returned, and sends the message that wakes members.

import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import { newMessage } from "../../core/messages.js";
import { leaderOf } from "../../core/raft/state.js";
import type { RawNode } from "../../core/raw-node.js";
import { NO_NODE, type NodeId } from "../../core/types.js";
import type { Peers } from "../membership/peers.js";
import type { PeerLiveness } from "../ports/transport.js";
import { WAKE_UP } from "../signals.js";

export interface MembersParts {
  readonly id: NodeId;
  readonly node: RawNode;
  readonly liveness: Pick<PeerLiveness, "isAlive">;
  readonly peers: Pick<Peers, "isActive">;
  /** Whether this node was removed from the group. */
  readonly isRemoved: () => boolean;
  readonly send: (messages: readonly Message[]) => void;
}

const NONE: readonly NodeId[] = [];

export class Members {
  /** The leaders that this node has lost, and has not woken since. */
  #lostLeaders = NONE;

  constructor(private readonly parts: MembersParts) {}

  get hasLeader(): boolean {
    return leaderOf(this.parts.node.raft) !== NO_NODE;
  }

  /** Whether this node waits to be added, or was removed. */
  get isOutsider(): boolean {
    return this.parts.isRemoved() || this.parts.node.raft.tracker.ids().length === 0;
  }

  /** Whether a member does not respond, although its process is alive. */
  get hasSilentMember(): boolean {
    const { node, liveness, peers } = this.parts;
    return node.raft.tracker.ids().some((id) => liveness.isAlive(id) && !peers.isActive(id));
  }

  get hasAliveQuorum(): boolean {
    return this.hasQuorum((id) => this.parts.liveness.isAlive(id));
  }

  /** Whether this voter reaches its leader, but too few other members to win an election. */
  get isCutOff(): boolean {
    const { id: self, node, liveness } = this.parts;
    const leader = leaderOf(node.raft);
    if (leader === NO_NODE || leader === self || !node.raft.tracker.isVoter(self)) return false;
    const isReached = (id: NodeId): boolean => id === self || id === leader || liveness.isAlive(id);
    return !node.raft.tracker.ids().every(isReached) && !this.hasQuorum(isReached);
  }

  hasQuorum(counts: (peer: NodeId) => boolean): boolean {
    const { id: self, tracker } = this.parts.node.raft;
    return tracker.hasQuorum(new Set(tracker.ids().filter((id) => id === self || counts(id))));
  }

  leaderLost(id: NodeId): void {
    if (!this.#lostLeaders.includes(id)) this.#lostLeaders = [...this.#lostLeaders, id];
  }

  /**
   * The former leaders that this follower has yet to wake. One that was only paused or cut off may still sleep as the leader of its
   * term, and its successor may be unable to reach it.
   */
  get returnedLeaders(): readonly NodeId[] {
    const { node, liveness } = this.parts;
    if (this.#lostLeaders.length === 0 || node.raft.role.kind !== "follower") return NONE;
    return this.#lostLeaders.filter((id) => id !== leaderOf(node.raft) && liveness.isAlive(id));
  }

  /** Sends `WAKE_UP`, which also tells the members the current term. */
  wake(members = this.parts.node.raft.tracker.ids()): void {
    const { id: self, node, liveness, isRemoved, send } = this.parts;
    const { term, log } = node.raft;
    const others = members.filter((id) => id !== self && liveness.isAlive(id));
    if (this.#lostLeaders.length > 0)
      this.#lostLeaders = this.#lostLeaders.filter((id) => !others.includes(id));
    if (term === 0n || others.length === 0 || isRemoved()) return;
    const fields = { from: self, term, commit: log.committed, context: WAKE_UP };
    send(others.map((id) => newMessage(MessageType.MsgHeartbeatResponse, id, fields)));
  }
}
