// Limits the unapplied entries of a leader whose state machine is behind. An entry must be applied even if its caller has given up,
// and queries wait for it, so a backlog is better kept in the queue. A leader that is not behind appends everything.

import { Latency } from "../../../util/latency.js";
import type { LogIndex } from "../../core/types.js";
import type { Clock } from "../ports.js";
import type { DeadlineMargin } from "./deadline-margin.js";

/** The state machine is behind once it has not caught up for this long. The window then holds this much work for it. */
const BEHIND_MS = 120;
/** Until a call has missed its deadline, the window is this many times as wide, so that `apply` never lacks work. */
const WIDE_FACTOR = 4;

export class AppendWindow {
  #committed: LogIndex;
  #applied: LogIndex;
  /** The entry whose commit is being timed. */
  #probe: { readonly index: LogIndex; readonly appendedMs: number } | undefined;
  /** The time from appending an entry to committing it. */
  readonly #commit = new Latency();
  #batchStartedMs = 0;
  /** The time of the quickest batch in this backlog. A batch of any size may take that long. */
  #quickestMs = 0;
  /** The time that a batch is known to take at any size: that of the last smallest one, or of a quicker one since. */
  #fixedMs = 0;
  /** The end of the first batch that left committed entries waiting. One slow command is no backlog. */
  #waitingSinceMs = Number.POSITIVE_INFINITY;
  /** Moving sums of the applied entries, and of the time that they took. */
  readonly #recent = { entries: 0, ms: 0 };
  #isInForce = false;
  #isOverloaded = false;

  constructor(
    private readonly clock: Pick<Clock, "nowMs">,
    applied: LogIndex,
  ) {
    this.#committed = applied;
    this.#applied = applied;
  }

  get isBehind(): boolean {
    return this.clock.nowMs() - this.#waitingSinceMs >= BEHIND_MS;
  }

  /** The number of entries that may be unapplied. */
  get size(): number {
    if (!this.#isInForce) return Number.POSITIVE_INFINITY;
    return 1 + Math.ceil((this.#spanMs * this.#recent.entries) / this.#recent.ms);
  }

  /** The time of the work that the window holds. */
  get #spanMs(): number {
    const batchMs = this.#isOverloaded ? this.#fixedMs : Math.max(this.#quickestMs, this.#fixedMs);
    // One batch is in progress, and the next may be twice as large. Other entries are on their way to a majority.
    return (this.#isOverloaded ? 1 : WIDE_FACTOR) * (BEHIND_MS + 3 * batchMs) + 2 * this.#commit.ms;
  }

  /** Puts the window in force while the state machine is behind, and from then on until no backlog is left. */
  update({ hasBacklog, isOverloaded }: Pick<DeadlineMargin, "hasBacklog" | "isOverloaded">): void {
    this.#isOverloaded = isOverloaded;
    this.#isInForce = this.isBehind || (this.#isInForce && hasBacklog);
  }

  appended(index: LogIndex): void {
    this.#probe ??= { index, appendedMs: this.clock.nowMs() };
  }

  committed(index: LogIndex): void {
    if (index <= this.#committed) return;
    const nowMs = this.clock.nowMs();
    if (this.#applied >= this.#committed) this.#batchStartedMs = nowMs;
    this.#committed = index;
    if (this.#probe === undefined || index < this.#probe.index) return;
    this.#commit.record(this.#probe.appendedMs, nowMs);
    this.#probe = undefined;
  }

  applied(index: LogIndex): void {
    if (index <= this.#applied) return;
    const nowMs = this.clock.nowMs();
    const recent = this.#recent;
    // Commands from before a backlog say nothing about those in it.
    const continues = this.#isInForce || this.#waitingSinceMs <= nowMs;
    // A narrow window follows a longer average, because a quick moment would overfill it.
    const averagedMs = this.#isOverloaded ? WIDE_FACTOR * this.#spanMs : BEHIND_MS;
    const weight = continues ? Math.min(1, averagedMs / recent.ms) : 0;
    const entries = Number(index - this.#applied);
    const batchMs = nowMs - this.#batchStartedMs;
    recent.entries = weight * recent.entries + entries;
    recent.ms = weight * recent.ms + batchMs;
    if (!continues || batchMs < this.#quickestMs) this.#quickestMs = batchMs;
    // The window never shrinks below two entries.
    if (entries <= 2 || batchMs < this.#fixedMs) this.#fixedMs = batchMs;
    this.#batchStartedMs = nowMs;
    this.#applied = index;
    this.#waitingSinceMs =
      index < this.#committed ? Math.min(this.#waitingSinceMs, nowMs) : Number.POSITIVE_INFINITY;
  }

  /** A snapshot has replaced the entries up to `index`, which is no measurement of applying them. */
  skipped(index: LogIndex): void {
    this.#batchStartedMs = this.clock.nowMs();
    this.#waitingSinceMs = Number.POSITIVE_INFINITY;
    this.#applied = index;
  }

  /** The entry that is being timed may never be committed. */
  leaderChanged(): void {
    this.#probe = undefined;
  }
}
