// Shortens the first election of replicas that have slept without a leader. They have already waited for one in real time, and
// thousands of groups that each waited for another election timeout would need minutes.

import type { RawNode } from "../../core/raw-node.js";
import type { NodeId, Term } from "../../core/types.js";
import { BOOTSTRAP_TERM } from "../membership/membership.js";
import type { PeerLiveness } from "../ports/transport.js";
import type { RuntimeOptions } from "../runtime-options.js";

export interface LeaderSearchParts extends Pick<RuntimeOptions, "fastFirstElection" | "preferredLeader"> {
  readonly node: RawNode;
  readonly electionTimeoutMs: number;
  readonly liveness: Pick<PeerLiveness, "isAlive">;
}

export class LeaderSearch {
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
