// Decides whether writes miss their deadlines because this leader applies them later than its peers. A lag alone is no reason to
// give up leadership: a leader may have more work for each command than its followers, and so would its successor.

import type { NodeContext } from "../node-context.js";
import type { Proposals } from "../requests/proposals.js";
import type { ApplyLag } from "./apply-lag.js";

/** The weight of a write halves in this time. It spans several slow calls of `apply`, each of which ends many writes at once. */
const HALF_LIFE_MS = 5_000;
/** Fewer missed deadlines than this share of the writes may come from a few impatient callers. */
const MISSED_SHARE = 0.1;
/** The lag is to blame if it takes this share of the time that a caller allows. */
const LAG_SHARE = 0.5;

export class LateWrites {
  readonly #missed = new RecentCount();
  readonly #applied = new RecentCount();

  constructor(
    private readonly context: Pick<NodeContext, "metrics">,
    private readonly proposals: Pick<Proposals, "count" | "missed">,
    private readonly applyLag: Pick<ApplyLag, "measureMs">,
  ) {}

  /** Must be called on every tick. @param gapMs the time since the previous call */
  check(gapMs: number): boolean {
    const { proposals } = this;
    const decay = 0.5 ** (gapMs / HALF_LIFE_MS);
    const missed = this.#missed.update(proposals.missed.count, decay);
    const applied = this.#applied.update(this.context.metrics.counters.proposalsApplied, decay);
    // Pending writes count too, because the impatient callers of a burst give up before the others succeed.
    if (missed < Math.max(1, MISSED_SHARE * (missed + applied + proposals.count))) return false;
    return (this.applyLag.measureMs() ?? 0) > LAG_SHARE * proposals.missed.allowedMs;
  }
}

/** Follows a counter, and gives its earlier increments ever less weight. */
class RecentCount {
  #total = 0;
  #recent = 0;

  update(total: number, decay: number): number {
    this.#recent = this.#recent * decay + total - this.#total;
    this.#total = total;
    return this.#recent;
  }
}
