// Measures how long committed entries wait to be applied. A new leader serves nothing until it has applied them, and their number
// does not show how long that takes: a thousand entries may need a millisecond or a minute.

import type { RaftLog } from "../../core/log/raft-log.js";
import type { LogIndex } from "../../core/types.js";
import type { NodeSettings } from "../settings.js";

/** A node lags if entries wait for this share of an election timeout. Another node would be elected sooner. */
const LAG_SHARE = 0.5;

/** It times one entry at a time, which was the last committed one when the previous had been applied. */
export class ApplyLag {
  #index: LogIndex = 0n;
  #sinceMs = 0;
  #waitedMs = 0;
  #previousMs = 0;

  constructor(
    private readonly settings: Pick<NodeSettings, "clock" | "electionTimeoutMs">,
    private readonly log: Pick<RaftLog, "applied" | "committed">,
  ) {}

  lags(): boolean {
    return this.measureMs() !== undefined;
  }

  /** Returns how long entries wait, or undefined if this node does not lag. It is as accurate as the calls are frequent. */
  measureMs(): number | undefined {
    const { applied, committed } = this.log;
    if (applied >= committed) {
      this.#waitedMs = 0;
      return undefined;
    }
    const { clock, electionTimeoutMs } = this.settings;
    const nowMs = clock.nowMs();
    if (applied >= this.#index) {
      this.#index = committed;
      this.#sinceMs = nowMs;
      this.#previousMs = this.#waitedMs;
    }
    this.#waitedMs = nowMs - this.#sinceMs;
    const lagMs = Math.max(this.#waitedMs, this.#previousMs);
    return lagMs < LAG_SHARE * electionTimeoutMs ? undefined : Math.round(lagMs);
  }
}
