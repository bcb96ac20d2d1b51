// Measures how long entries that a peer has applied wait on this node. A new leader serves nothing until it has applied them, and
// their number does not show how long that takes: a thousand entries may need a millisecond or a minute. A command that is slow on
// every node makes none of them lag.

import type { RaftLog } from "../../core/log/raft-log.js";
import { type LogIndex, maxOf, minOf } from "../../core/types.js";
import type { Peers } from "../membership/peers.js";
import type { NodeSettings } from "../resolve-options.js";

/** A node lags if entries wait for this share of an election timeout. Another node would be elected sooner. */
const LAG_SHARE = 0.5;

export interface ApplyLagContext {
  readonly settings: Pick<NodeSettings, "clock" | "electionTimeoutMs">;
  readonly peers: Pick<Peers, "applied">;
  readonly isLeader: boolean;
}

/** It times one entry at a time, which was the last one that a peer had applied when the previous had been applied. */
export class ApplyLag {
  #index: LogIndex = 0n;
  #sinceMs = 0;
  #waitedMs = 0;
  #previousMs = 0;

  constructor(
    private readonly context: ApplyLagContext,
    private readonly log: Pick<RaftLog, "applied" | "committed">,
  ) {}

  /** The highest index that any member is known to have applied. */
  get furthestApplied(): LogIndex {
    return maxOf(this.context.peers.applied ?? 0n, this.log.applied);
  }

  lags(): boolean {
    return this.measureMs() !== undefined;
  }

  /** Returns how long entries wait, or undefined if this node does not lag. It is as accurate as the calls are frequent. */
  measureMs(): number | undefined {
    const { applied, committed } = this.log;
    const { peers, isLeader, settings } = this.context;
    // A node that has started without a leader must assume that its peers have applied everything.
    const target = minOf(committed, peers.applied ?? (isLeader ? applied : committed));
    if (applied >= target) {
      this.#index = applied;
      this.#waitedMs = 0;
      return undefined;
    }
    const { clock, electionTimeoutMs } = settings;
    const nowMs = clock.nowMs();
    if (applied >= this.#index) {
      this.#index = target;
      this.#sinceMs = nowMs;
      this.#previousMs = this.#waitedMs;
    }
    this.#waitedMs = nowMs - this.#sinceMs;
    const lagMs = Math.max(this.#waitedMs, this.#previousMs);
    return lagMs < LAG_SHARE * electionTimeoutMs ? undefined : Math.round(lagMs);
  }
}
