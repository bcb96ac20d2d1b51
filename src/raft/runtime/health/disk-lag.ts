// Compares this replica's disk with those of the others. An entry that is committed before it is durable here shows that a majority
// works without this disk, and how fast. A duration alone could not tell one slow disk from a group whose disks are all slow.

import type { RaftLog } from "../../core/log/raft-log.js";
import type { LogIndex } from "../../core/types.js";
import type { NodeSettings } from "../resolve-options.js";

/** With equal disks, a write takes at most twice as long as the commit, because it may have to wait for the flush in flight. */
const LAG_FACTOR = 4;
/** How long a disk counts as lagging if no later write shows that it has recovered. */
const REMEMBER_MS = 60_000;
/** A longer gap between two checks means that the process was paused, so a completed write may not have been noticed yet. */
const PAUSE_TICKS = 3;

/** A write to the log that is not durable yet. */
export interface PendingWrite {
  readonly startedMs: number;
  /** When its entries were found to be committed. Undefined until then, and if it has none. */
  readonly committedMs: number | undefined;
}

export class DiskLag {
  #resumedMs = Number.NEGATIVE_INFINITY;
  /** The time since the disk was last behind, and the end of the log at that time. */
  #sinceBehindMs = Number.POSITIVE_INFINITY;
  #behindIndex: LogIndex = 0n;

  constructor(
    private readonly settings: Pick<NodeSettings, "electionTimeoutMs" | "limits" | "tickIntervalMs">,
    private readonly log: Pick<RaftLog, "lastIndex" | "persisted">,
  ) {}

  /** Whether the disk was behind recently, and no later write has completed in time. */
  get isLagging(): boolean {
    return this.#sinceBehindMs < REMEMBER_MS && this.log.persisted <= this.#behindIndex;
  }

  /** Must be called on every tick. Returns whether a write is in flight that a majority completed much sooner. */
  check(writes: readonly PendingWrite[], nowMs: number, gapMs: number): boolean {
    if (gapMs > PAUSE_TICKS * this.settings.tickIntervalMs) this.#resumedMs = nowMs;
    const isBehind = writes.some(
      ({ startedMs, committedMs }) =>
        committedMs !== undefined &&
        nowMs - Math.max(startedMs, this.#resumedMs) >= this.#limitMs(committedMs - startedMs),
    );
    this.#sinceBehindMs = isBehind ? 0 : this.#sinceBehindMs + gapMs;
    if (isBehind) this.#behindIndex = this.log.lastIndex();
    return isBehind;
  }

  /** An election takes two flushes. If the other disks are too slow for that to succeed reliably, only a hang is worth the risk. */
  #limitMs(commitMs: number): number {
    const { electionTimeoutMs, limits } = this.settings;
    const relativeMs = LAG_FACTOR * commitMs;
    return Math.max(relativeMs, relativeMs <= electionTimeoutMs ? limits.slowAppendMs : limits.hangTimeoutMs);
  }
}
