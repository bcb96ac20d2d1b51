// What has happened to a replica's leader since its last message. `LeaderLossDetector` turns that into an election.
//
// | state | meaning | ends when |
// | --- | --- | --- |
// | `trusted` | nothing has happened | |
// | `lost` | its process was lost, and may have returned | a leader is heard, or the replica falls asleep |
// | `resigned` | it has said that it stops, while this replica slept | the replica wakes |
// | `absent` | the replica fell asleep without a leader | a leader is heard, or the replica campaigns |

import type { Clock } from "../../../util/clock.js";
import { leaderOf } from "../../core/raft/state.js";
import type { RawNode } from "../../core/raw-node.js";
import { NO_NODE, type NodeId, type Term } from "../../core/types.js";
import type { InternalOptions } from "../internal-options.js";
import type { LeaderLossDetector } from "../leadership/leader-loss.js";
import { BOOTSTRAP_TERM } from "../membership/membership.js";
import type { PeerLiveness } from "../ports/transport.js";

export interface LeaderWatchParts extends LeaderSearchParts {
  readonly leaderLoss: Pick<LeaderLossDetector, "leaderLost" | "leaderResigned">;
}

type State =
  | { readonly kind: "trusted" | "lost" | "resigned" }
  | { readonly kind: "absent"; readonly search: LeaderSearch };

const TRUSTED: State = { kind: "trusted" };

export class LeaderWatch {
  #state = TRUSTED;

  constructor(
    private readonly clock: Pick<Clock, "nowMs">,
    private readonly parts: LeaderWatchParts,
  ) {}

  get isInDoubt(): boolean {
    return this.#state.kind === "lost" || this.#state.kind === "resigned";
  }

  fellAsleep(): void {
    const hasLeader = leaderOf(this.parts.node.raft) !== NO_NODE;
    this.#state = hasLeader
      ? TRUSTED
      : { kind: "absent", search: new LeaderSearch(this.parts, this.clock.nowMs()) };
  }

  woke(): void {
    if (this.#state.kind !== "resigned") return;
    this.#state = TRUSTED;
    this.parts.leaderLoss.leaderResigned();
  }

  heard(): void {
    // A message that was sent before a resignation may arrive after it.
    if (this.#state.kind !== "resigned") this.#state = TRUSTED;
  }

  lost(): void {
    if (this.#state.kind !== "resigned") this.#state = { kind: "lost" };
    this.parts.leaderLoss.leaderLost();
  }

  /** A message to the leader was lost. If its process has returned, it has done so without this group. */
  unreachable(): void {
    if (this.#state.kind === "lost") this.parts.leaderLoss.leaderLost();
  }

  resigned(): void {
    this.#state = { kind: "resigned" };
  }

  /** Records that a peer has not heard from a leader either. */
  reportedNoLeader(peer: NodeId): void {
    if (this.#state.kind === "absent" && this.#state.search.reportedNoLeader(peer, this.clock.nowMs()))
      this.#state = TRUSTED;
  }
}

interface LeaderSearchParts extends Pick<InternalOptions, "fastFirstElection" | "preferredLeader"> {
  readonly node: RawNode;
  readonly electionTimeoutMs: number;
  readonly liveness: Pick<PeerLiveness, "isAlive">;
}

/**
 * Shortens the first election of replicas that have slept without a leader. They have already waited for one in real time, and thousands
 * of groups that each waited for another election timeout would need minutes.
 */
class LeaderSearch {
  readonly #term: Term;
  readonly #withoutLeader: Set<NodeId>;

  /** @param sinceMs this replica has heard from no leader since then */
  constructor(
    private readonly parts: LeaderSearchParts,
    private readonly sinceMs: number,
  ) {
    const { id, term } = parts.node.raft;
    this.#term = term;
    this.#withoutLeader = new Set([id]);
  }

  /** Records that a peer has not heard from a leader either. Returns whether this replica has campaigned. */
  reportedNoLeader(peer: NodeId, nowMs: number): boolean {
    const { node, electionTimeoutMs } = this.parts;
    const { term, tracker, defersElections, log } = node.raft;
    this.#withoutLeader.add(peer);
    // A candidate votes for itself, so any lease that it has helped to grant must have ended.
    if (nowMs - this.sinceMs < electionTimeoutMs) return false;
    // In a later term, an election is under way. A new group follows `FirstElection`.
    if (term !== this.#term || term <= BOOTSTRAP_TERM || defersElections || log.isRestoring) return false;
    return tracker.hasQuorum(this.#withoutLeader) && this.#campaignsFirst() && node.campaign().accepted;
  }

  /** All members choose the same voter, so that the vote does not split. */
  #campaignsFirst(): boolean {
    const { node, liveness, preferredLeader, fastFirstElection } = this.parts;
    const { id: self, tracker } = node.raft;
    const voters = tracker.conf.voters.ids().filter((id) => id === self || liveness.isAlive(id));
    return fastFirstElection === true && (preferredLeader?.(voters) ?? voters[0]) === self;
  }
}
