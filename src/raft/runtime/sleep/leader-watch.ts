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
import { NO_NODE, type NodeId } from "../../core/types.js";
import type { LeaderLossDetector } from "../leadership/leader-loss.js";
import { LeaderSearch, type LeaderSearchParts } from "./leader-search.js";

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
