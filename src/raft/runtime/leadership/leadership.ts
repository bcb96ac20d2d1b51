// Tracks the leader, the term and this node's role, and notifies the parts that depend on them.

import type { HardState } from "../../../gen/eraftpb_pb.js";
import type { RawNode } from "../../core/raw-node.js";
import { NO_NODE, type NodeId, type SoftState, type Term } from "../../core/types.js";
import { isLearner } from "../membership/membership.js";
import type { Peers } from "../membership/peers.js";
import type { NodeContext } from "../node-context.js";
import type { Requests } from "../requests/requests.js";
import type { EventHub } from "../status/events.js";
import type { NodeRole } from "../status/status.js";

export interface LeadershipContext extends Pick<NodeContext, "clock" | "logger" | "metrics" | "wake"> {
  readonly id: NodeId;
  readonly events: Pick<EventHub, "emit">;
  readonly peers: Pick<Peers, "membership" | "reportedRemoved" | "leaderChanged">;
}

export class Leadership {
  #softState: SoftState;
  #term: Term;
  #ledSinceMs: number | undefined;

  constructor(
    private readonly context: LeadershipContext,
    node: RawNode,
  ) {
    const { softState, hardState } = node.status();
    this.#softState = softState;
    this.#term = hardState.term;
  }

  get isLeader(): boolean {
    return this.#softState.raftState === "leader";
  }

  get leaderId(): NodeId | undefined {
    const { leaderId } = this.#softState;
    return leaderId === NO_NODE ? undefined : leaderId;
  }

  get term(): Term {
    return this.#term;
  }

  get role(): NodeRole {
    const { id, peers } = this.context;
    const { raftState } = this.#softState;
    return raftState === "follower" && isLearner(peers.membership, id) ? "learner" : raftState;
  }

  /** How long this node has been the leader without interruption, or 0 if it is not the leader. */
  get ledForMs(): number {
    return this.#ledSinceMs === undefined ? 0 : this.context.clock.nowMs() - this.#ledSinceMs;
  }

  /** Applies the states of a Ready. An undefined state is unchanged. */
  changed(
    softState: SoftState | undefined,
    hardState: HardState | undefined,
    requests: Pick<Requests, "leaderChanged" | "reads">,
  ): void {
    const { clock, events, logger, metrics, peers } = this.context;
    const isNewTerm = hardState !== undefined && hardState.term !== this.#term;
    if (hardState !== undefined) this.#term = hardState.term;
    if (softState === undefined) return;
    const before = this.#softState;
    this.#softState = softState;
    const { leaderId, term } = this;
    // In a new term another node is about to lead, and reads continue there.
    if (before.raftState === "leader" && softState.raftState !== "leader" && !isNewTerm)
      requests.reads.failUnconfirmed();
    if (softState.leaderId !== before.leaderId) {
      peers.leaderChanged(leaderId);
      if (leaderId !== undefined) peers.reportedRemoved = false;
      // The leaderless period between two leaders does not count as a change.
      if (leaderId !== undefined) metrics.count("leaderChanges");
      logger.info({ leaderId: leaderId?.toString(), term: term.toString() }, "the leader changed");
      requests.leaderChanged();
      events.emit("leader", { leaderId, term });
      this.context.wake();
    }
    this.#ledSinceMs = this.isLeader ? (this.#ledSinceMs ?? clock.nowMs()) : undefined;
    if (softState.raftState !== before.raftState) events.emit("role", { role: this.role, term });
  }

  /** Resets the state when the node ends: it is no longer the leader and knows no leader. */
  end(): void {
    const { events } = this.context;
    const { role, leaderId, term } = this;
    this.#softState = { raftState: "follower", leaderId: NO_NODE };
    if (leaderId !== undefined) events.emit("leader", { leaderId: undefined, term });
    if (this.role !== role) events.emit("role", { role: this.role, term });
  }
}
