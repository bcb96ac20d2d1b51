// The window is the number of entries that a leader may have appended but not yet applied. It is unlimited until the state machine
// falls behind. Further proposals then stay queued, where they can still be refused. Once appended, an entry must be applied even
// if its caller has given up, and queries wait for it. The window is closed while the log must not grow.

import type { Clock } from "../../../util/clock.js";
import { Latency } from "../../../util/latency.js";
import type { LogIndex } from "../../core/types.js";
import type { DeadlineMargin } from "../calls/deadline-margin.js";

/** The state machine is behind once committed entries have been waiting for this long. The window holds at least as much work. */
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
  /** The shortest time that applying a batch has taken in this backlog. Even a batch of one entry might take that long. */
  #quickestMs = 0;
  /** The fixed cost of applying a batch: the time of the last one with at most two entries, or of a quicker one since. */
  #fixedMs = 0;
  /** Since when every applied batch has left committed entries waiting. It is the end of a batch, so one slow command does not count. */
  #waitingSinceMs = Number.POSITIVE_INFINITY;
  /** Moving sums of the applied entries, and of the time that they took. */
  readonly #recent = { entries: 0, ms: 0 };
  #isInForce = false;
  #isOverloaded = false;
  #isClosed = false;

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
    if (this.#isClosed) return 0;
    if (!this.#isInForce) return Number.POSITIVE_INFINITY;
    return 1 + Math.ceil((this.#spanMs * this.#recent.entries) / this.#recent.ms);
  }

  /** How long the state machine should need to apply a full window. */
  get #spanMs(): number {
    const batchMs = this.#isOverloaded ? this.#fixedMs : Math.max(this.#quickestMs, this.#fixedMs);
    // The window covers the batch being applied, a next one of twice its size, and the entries that are not committed yet.
    return (this.#isOverloaded ? 1 : WIDE_FACTOR) * (BEHIND_MS + 3 * batchMs) + 2 * this.#commit.ms;
  }

  /** The limit begins when the state machine falls behind, and ends when it has caught up and the queue is empty. */
  update(
    { hasBacklog, isOverloaded }: Pick<DeadlineMargin, "hasBacklog" | "isOverloaded">,
    isClosed: boolean,
  ): void {
    this.#isClosed = isClosed;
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
    // The averages restart with each backlog, because earlier commands may have had a different cost.
    const continues = this.#isInForce || this.#waitingSinceMs <= nowMs;
    // Under overload the speed is averaged over a longer time, or a few quick batches would let in too many entries.
    const averagedMs = this.#isOverloaded ? WIDE_FACTOR * this.#spanMs : BEHIND_MS;
    const weight = continues ? Math.min(1, averagedMs / recent.ms) : 0;
    const entries = Number(index - this.#applied);
    const batchMs = nowMs - this.#batchStartedMs;
    recent.entries = weight * recent.entries + entries;
    recent.ms = weight * recent.ms + batchMs;
    if (!continues || batchMs < this.#quickestMs) this.#quickestMs = batchMs;
    // A batch of two counts as the smallest, because the window never shrinks below two entries.
    if (entries <= 2 || batchMs < this.#fixedMs) this.#fixedMs = batchMs;
    this.#batchStartedMs = nowMs;
    this.#applied = index;
    this.#waitingSinceMs =
      index < this.#committed ? Math.min(this.#waitingSinceMs, nowMs) : Number.POSITIVE_INFINITY;
  }

  /** A snapshot has replaced the entries up to `index`. They were not applied, so they do not count towards the speed. */
  skipped(index: LogIndex): void {
    this.#batchStartedMs = this.clock.nowMs();
    this.#waitingSinceMs = Number.POSITIVE_INFINITY;
    this.#applied = index;
  }

  /** Stops timing the commit of an entry, because the new leader may never commit it. */
  leaderChanged(): void {
    this.#probe = undefined;
  }
}
