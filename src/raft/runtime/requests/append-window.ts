// Limits the entries that a leader has appended and not yet applied. An entry must be applied even if its caller has given up, and
// queries wait for it, so the log only gets what the node can complete soon. Followers measure too, because they may lead next.

import { Throughput } from "../../../util/throughput.js";
import type { LogIndex } from "../../core/types.js";
import type { Clock } from "../ports.js";

/** The window holds this much work, in addition to the entries that are on their way to a majority. */
const BACKLOG_MS = 120;
/**
 * At most this much of a wait for the next commit counts as work, because a distant majority or an idle period says nothing about
 * speed. It is not zero, so that a few cheap commands do not open the window for thousands of unknown cost.
 */
const MAX_WAIT_MS = 2;
/** A window that has shrunk as far as it can still produces batches of this size. */
const SMALL_BATCH = 3;
/** Up to this time, a slow batch is assumed to be slow at any size. Beyond it, a batch of another size has to show that. */
const MAX_ASSUMED_CALL_MS = 125;
/** Batches must differ in size by this factor, or noise would hide how their time depends on it. */
const DISTINCT_SIZES = 1.4;
/** A batch that is this many times faster per entry holds another kind of commands. */
const MUCH_FASTER = 10;

interface Batch {
  readonly entries: number;
  readonly ms: number;
}

/** A measurement that one pause does not change. */
class LowerOfLastTwo {
  value = 0;
  #last = Number.POSITIVE_INFINITY;

  add(sample: number): void {
    this.value = Math.min(sample, this.#last);
    this.#last = sample;
  }
}

export class AppendWindow {
  #throughput = new Throughput();
  /** Whether proposals were waiting for the window when the last batch ended. */
  #hadBacklog = false;
  /** The time up to which work has been counted. */
  #countedMs: number;
  #committed: LogIndex;
  #applied: LogIndex;
  /** The entry whose commit is being timed. */
  #probe: { readonly index: LogIndex; readonly appendedMs: number } | undefined;
  /** The time from appending an entry to committing it. */
  readonly #commitMs = new LowerOfLastTwo();
  /** The time that a batch of entries takes to apply. */
  readonly #batchMs = new LowerOfLastTwo();
  /** The part of it that does not depend on the size of the batch, such as a flush to the state machine's own disk. */
  #fixedMs = 0;
  #lastBatch: Batch | undefined;

  constructor(
    private readonly clock: Pick<Clock, "nowMs">,
    applied: LogIndex,
  ) {
    this.#countedMs = clock.nowMs();
    this.#committed = applied;
    this.#applied = applied;
  }

  /**
   * The number of entries that may be unapplied. It covers twice the time that a single entry takes, so it grows for as long as the
   * window itself is the limit.
   */
  get size(): number {
    const entryMs = this.#throughput.recentMs ?? MAX_WAIT_MS;
    const batchMs = this.#batchMs.value;
    // A slow batch makes the next one clearly larger or smaller. Batches of one size would never show their fixed time.
    const assumedMs = batchMs > 2 * MAX_ASSUMED_CALL_MS ? 0 : Math.min(batchMs, MAX_ASSUMED_CALL_MS);
    const applyMs = Math.max(this.#fixedMs, assumedMs);
    return 1 + Math.ceil((BACKLOG_MS + 2 * (this.#commitMs.value + applyMs)) / entryMs);
  }

  /** An optimistic estimate of the time per entry. */
  get entryMs(): number {
    return Math.min(this.#throughput.bestMs ?? 0, this.#throughput.recentMs ?? 0);
  }

  /**
   * An optimistic estimate of the time until an entry is applied, if it is appended now.
   * @param ahead the number of unapplied entries before it
   * @param fillsWindow whether enough others follow for a batch like the last ones, whose results all come at its end
   */
  latencyMs(ahead: number, fillsWindow: boolean): number {
    return Math.max(this.#commitMs.value, fillsWindow ? this.#batchMs.value : 0, (ahead + 1) * this.entryMs);
  }

  /** The leader has worked since `startedMs` to append the entries up to `index`. */
  appended(index: LogIndex, startedMs: number): void {
    const nowMs = this.clock.nowMs();
    this.#probe ??= { index, appendedMs: nowMs };
    // While committed entries wait, all time counts anyway.
    if (this.#applied < this.#committed) return;
    this.#throughput.add(0, nowMs - startedMs);
    this.#countedMs += nowMs - startedMs;
  }

  committed(index: LogIndex): void {
    if (index <= this.#committed) return;
    const nowMs = this.clock.nowMs();
    if (this.#applied >= this.#committed) this.#countedMs = Math.max(this.#countedMs, nowMs - MAX_WAIT_MS);
    this.#committed = index;
    if (this.#probe === undefined || index < this.#probe.index) return;
    this.#commitMs.add(nowMs - this.#probe.appendedMs);
    this.#probe = undefined;
  }

  /** @param hasBacklog whether proposals are waiting for the window */
  applied(index: LogIndex, hasBacklog: boolean): void {
    if (index <= this.#applied) return;
    const nowMs = this.clock.nowMs();
    const entries = Number(index - this.#applied);
    const batchMs = nowMs - this.#countedMs;
    // Slow commands that left no backlog say nothing about the next ones. Within a backlog, cheap and slow ones may alternate.
    if (!this.#hadBacklog && MUCH_FASTER * batchMs < entries * (this.#throughput.recentMs ?? 0))
      this.#throughput = new Throughput();
    this.#hadBacklog = hasBacklog;
    this.#throughput.add(entries, batchMs);
    this.#batchMs.add(batchMs);
    const batch = { entries, ms: batchMs };
    if (entries <= SMALL_BATCH || batchMs < this.#fixedMs) this.#fixedMs = this.#batchMs.value;
    if (this.#lastBatch !== undefined) this.#fixedMs = fixedMsOf(this.#lastBatch, batch) ?? this.#fixedMs;
    this.#lastBatch = batch;
    this.#countedMs = nowMs;
    this.#applied = index;
  }

  /** A snapshot has replaced the entries up to `index`, which is no measurement of applying them. */
  skipped(index: LogIndex): void {
    this.#countedMs = this.clock.nowMs();
    this.#applied = index;
  }

  /** The entry that is being timed may never be committed. */
  leaderChanged(): void {
    this.#probe = undefined;
  }
}

/** Extrapolates the times of two batches to an empty one. Returns undefined if their sizes are too similar. */
function fixedMsOf(a: Batch, b: Batch): number | undefined {
  if (Math.max(a.entries, b.entries) < DISTINCT_SIZES * Math.min(a.entries, b.entries)) return undefined;
  const entryMs = (a.ms - b.ms) / (a.entries - b.entries);
  return Math.min(a.ms - a.entries * entryMs, a.ms, b.ms);
}
