// Compares this replica's disk with those of the others. An entry that is committed before it is durable here shows that a majority
// works without this disk, and how fast. A duration alone could not tell one slow disk from a group whose disks are all slow.

import type { RaftLog } from "../../core/log/raft-log.js";
import type { LogIndex } from "../../core/types.js";
import type { Clock } from "../ports.js";
import type { NodeSettings } from "../settings.js";

/** With equal disks, a write takes at most twice as long as the commit, because it may have to wait for the flush in flight. */
const LAG_FACTOR = 4;
/** How long a disk counts as lagging if no later write shows that it has recovered. */
const REMEMBER_MS = 60_000;
/** A longer gap between two checks means that the process was paused, so a completed write may not have been noticed yet. */
const PAUSE_TICKS = 3;

/** Entries that are not durable here yet. */
interface PendingWrite {
  readonly lastIndex: LogIndex;
  readonly startedMs: number;
  /** How long the write may take. It is unlimited until the entries are committed. */
  limitMs: number;
  isOverdue: boolean;
}

export class DiskLag {
  /** Oldest first. */
  readonly #pending: PendingWrite[] = [];
  #lastIndex: LogIndex;
  #checkedMs: number;
  #resumedMs = Number.NEGATIVE_INFINITY;
  #laggedMs = Number.NEGATIVE_INFINITY;
  #isBehind = false;

  constructor(
    private readonly clock: Pick<Clock, "nowMs">,
    private readonly settings: Pick<NodeSettings, "electionTimeoutMs" | "limits" | "tickIntervalMs">,
    private readonly log: Pick<RaftLog, "committed" | "lastIndex" | "persisted">,
  ) {
    this.#lastIndex = log.lastIndex();
    this.#checkedMs = clock.nowMs();
  }

  /** Whether a write is in flight that a majority completed much sooner. */
  get isBehind(): boolean {
    return this.#isBehind;
  }

  /** Whether that is also true of the latest write. */
  get isLagging(): boolean {
    return this.#isBehind || this.#checkedMs - this.#laggedMs < REMEMBER_MS;
  }

  /** Must be called at the end of every turn. */
  check(): void {
    const { committed, persisted } = this.log;
    const lastIndex = this.log.lastIndex();
    const nowMs = this.clock.nowMs();
    const pending = this.#pending;
    if (nowMs - this.#checkedMs > PAUSE_TICKS * this.settings.tickIntervalMs) this.#resumedMs = nowMs;
    this.#checkedMs = nowMs;
    // Most turns write nothing.
    if (lastIndex === this.#lastIndex && pending.length === 0) return;
    // A new leader has replaced these entries.
    if (lastIndex < this.#lastIndex) pending.length = 0;
    if (lastIndex > this.#lastIndex)
      pending.push({ lastIndex, startedMs: nowMs, limitMs: Number.POSITIVE_INFINITY, isOverdue: false });
    this.#lastIndex = lastIndex;
    for (let first = pending[0]; first !== undefined && first.lastIndex <= persisted; first = pending[0]) {
      this.#laggedMs = first.isOverdue ? nowMs : Number.NEGATIVE_INFINITY;
      pending.shift();
    }
    this.#isBehind = false;
    for (const write of pending) {
      if (write.lastIndex > committed) break;
      write.limitMs = Math.min(write.limitMs, this.#limitMs(nowMs - write.startedMs));
      // A later write cannot complete before an overdue one.
      write.isOverdue ||=
        this.#isBehind || nowMs - Math.max(write.startedMs, this.#resumedMs) >= write.limitMs;
      this.#isBehind = write.isOverdue;
    }
  }

  /** An election takes two flushes. If the other disks are too slow for that to succeed reliably, only a hang is worth the risk. */
  #limitMs(commitMs: number): number {
    const { electionTimeoutMs, limits } = this.settings;
    const relativeMs = LAG_FACTOR * commitMs;
    return Math.max(relativeMs, relativeMs <= electionTimeoutMs ? limits.slowAppendMs : limits.hangTimeoutMs);
  }
}
