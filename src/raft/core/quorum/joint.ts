// Two majorities that must agree (thesis §4.3): the configuration being entered and the one being left.

import { type LogIndex, minOf, type NodeId } from "../types.js";
import type { VoteResult } from "./majority.js";
import { type AckLookup, type CommittedIndex, MajorityConfig } from "./majority.js";
import { NodeIdSet } from "./node-id-set.js";

/** An immutable pair of voter sets. `outgoing` is empty unless a change of voters is in progress. raft-rs: `quorum::joint`. */
export class JointConfig {
  readonly #union: NodeIdSet;

  constructor(
    readonly incoming: MajorityConfig = new MajorityConfig(),
    readonly outgoing: MajorityConfig = new MajorityConfig(),
  ) {
    this.#union = outgoing.size === 0 ? incoming : new NodeIdSet([...incoming, ...outgoing]);
  }

  /** Returns the smaller of the two halves' majority indexes. See {@link MajorityConfig.majorityIndex}. */
  majorityIndex(matched: (id: NodeId) => LogIndex): LogIndex {
    const incoming = this.incoming.majorityIndex(matched);
    return this.outgoing.size === 0 ? incoming : minOf(incoming, this.outgoing.majorityIndex(matched));
  }

  /** Returns the smaller of the two halves' indexes. `usedGroupCommit` is true only if both halves used group commit. */
  committedIndex(useGroupCommit: boolean, ack: AckLookup): CommittedIndex {
    const incoming = this.incoming.committedIndex(useGroupCommit, ack);
    const outgoing = this.outgoing.committedIndex(useGroupCommit, ack);
    return {
      index: minOf(incoming.index, outgoing.index),
      usedGroupCommit: incoming.usedGroupCommit && outgoing.usedGroupCommit,
    };
  }

  /** A vote is won when it is won in both halves, and lost as soon as it is lost in one. */
  voteResult(vote: (id: NodeId) => boolean | undefined): VoteResult {
    const incoming = this.incoming.voteResult(vote);
    const outgoing = this.outgoing.voteResult(vote);
    if (incoming === "lost" || outgoing === "lost") return "lost";
    return incoming === "won" && outgoing === "won" ? "won" : "pending";
  }

  /** Whether `id` is a voter in either half. */
  contains(id: NodeId): boolean {
    return this.#union.has(id);
  }

  /** The voters of both halves in id order. The array is frozen. */
  ids(): readonly NodeId[] {
    return this.#union.ids();
  }

  isJoint(): boolean {
    return this.outgoing.size > 0;
  }

  /** Whether there is exactly one voter and no change of voters is in progress. */
  isSingleton(): boolean {
    return this.incoming.size === 1 && this.outgoing.size === 0;
  }
}
