// Tracks the current membership, each member's progress, and the votes of the current election.

import type { ConfState } from "../../../gen/eraftpb_pb.js";
import type { AckLookup, CommittedIndex, VoteResult } from "../quorum/majority.js";
import { type LogIndex, NO_INDEX, type NodeId, sortedIds } from "../types.js";
import {
  type Configuration,
  EMPTY_CONFIGURATION,
  type ProgressChange,
  toConfState,
} from "./configuration.js";
import { Progress } from "./progress.js";

export interface VoteTally {
  readonly granted: number;
  readonly rejected: number;
  readonly result: VoteResult;
}

/** raft-rs: `ProgressTracker`. */
export class ProgressTracker {
  /** Whether committing also requires two commit groups. See `MajorityConfig.committedIndex`. */
  groupCommit = false;
  #conf: Configuration = EMPTY_CONFIGURATION;
  readonly #progress = new Map<NodeId, Progress>();
  readonly #votes = new Map<NodeId, boolean>();
  /** A cache for `ids()`, cleared when the membership changes. */
  #sortedIds: readonly NodeId[] | undefined;

  /** The limits apply to the window of every new member. See `Inflights`. */
  constructor(
    readonly maxInflightMsgs: number,
    readonly maxInflightBytes: number,
  ) {}

  /** The current membership. It is immutable: a change replaces it. */
  get conf(): Configuration {
    return this.#conf;
  }

  /** Returns a member's mutable progress, or undefined if the node is not a member. */
  get(id: NodeId): Progress | undefined {
    return this.#progress.get(id);
  }

  /** Returns all voters and learners in id order. The array is frozen and does not reflect later changes. */
  ids(): readonly NodeId[] {
    this.#sortedIds ??= Object.freeze(sortedIds(this.#progress.keys()));
    return this.#sortedIds;
  }

  /** Whether `id` is a voter in either half of the configuration. */
  isVoter(id: NodeId): boolean {
    return this.#conf.voters.contains(id);
  }

  isLearner(id: NodeId): boolean {
    return this.#conf.learners.has(id);
  }

  isSingleton(): boolean {
    return this.#conf.voters.isSingleton();
  }

  /** The largest index that the members' acknowledgements allow to be committed, whatever its term. */
  maximalCommittedIndex(): CommittedIndex {
    const voters = this.#conf.voters;
    if (this.groupCommit) return voters.committedIndex(true, this.#ackedIndex);
    return { index: voters.majorityIndex(this.#matched), usedGroupCommit: false };
  }

  readonly #matched = (id: NodeId): LogIndex => this.#progress.get(id)?.matched ?? NO_INDEX;

  readonly #ackedIndex: AckLookup = (id) => {
    const progress = this.#progress.get(id);
    return progress && { index: progress.matched, groupId: progress.commitGroupId };
  };

  /** Records a peer's vote. Only its first response in an election counts. */
  recordVote(id: NodeId, granted: boolean): void {
    if (!this.#votes.has(id)) this.#votes.set(id, granted);
  }

  resetVotes(): void {
    this.#votes.clear();
  }

  /** Tallies the current election, counting only the responses of voters. */
  tallyVotes(): VoteTally {
    let granted = 0;
    let rejected = 0;
    for (const [id, vote] of this.#votes) {
      if (!this.isVoter(id)) continue;
      if (vote) granted++;
      else rejected++;
    }
    return { granted, rejected, result: this.voteResult(this.#votes) };
  }

  /** Returns the result that the given votes would have. */
  voteResult(votes: ReadonlyMap<NodeId, boolean>): VoteResult {
    return this.#conf.voters.voteResult((id) => votes.get(id));
  }

  /** Whether the given nodes form a quorum. In a joint configuration, they must form one in both halves. */
  hasQuorum(nodes: ReadonlySet<NodeId>): boolean {
    return this.#conf.voters.voteResult((id) => nodes.has(id)) === "won";
  }

  /**
   * Whether a quorum has been active since the last call. `self` always counts. Clears the activity flag of every other member.
   * raft-rs: `quorum_recently_active`.
   */
  quorumRecentlyActive(self: NodeId): boolean {
    const result = this.#conf.voters.voteResult(
      (id) => id === self || this.#progress.get(id)?.recentActive === true,
    );
    for (const [id, progress] of this.#progress) progress.recentActive = id === self;
    return result === "won";
  }

  /**
   * Installs a membership computed by `simple`, `enterJoint`, `leaveJoint` or `restore`.
   * @param nextIdx the initial next index of new members. They start as recently active, so that check-quorum gives them time to
   *   respond.
   */
  applyConf(conf: Configuration, changes: readonly ProgressChange[], nextIdx: LogIndex): void {
    this.#conf = conf;
    this.#sortedIds = undefined;
    for (const { id, kind } of changes) {
      if (kind === "remove") {
        this.#progress.delete(id);
        continue;
      }
      const progress = new Progress(nextIdx, this.maxInflightMsgs, this.maxInflightBytes);
      progress.recentActive = true;
      this.#progress.set(id, progress);
    }
    for (const [id, progress] of this.#progress) progress.isLearner = conf.learners.has(id);
  }

  /** Returns a new `ConfState` with every list in id order. */
  toConfState(): ConfState {
    return toConfState(this.#conf);
  }

  /** Clears the membership, all progress and all votes, but keeps `groupCommit`. */
  clear(): void {
    this.#conf = EMPTY_CONFIGURATION;
    this.#progress.clear();
    this.#votes.clear();
    this.#sortedIds = undefined;
  }
}
