// Keeps a command that blocks the leader's thread from deposing one leader after another.
//
// The successor of such a leader runs the same command, and falls silent too. A node that has been blocked itself therefore gives
// its leaders more time for a while, during which it neither campaigns nor votes against them. Each deposed leader adds such a
// node, until the others are no majority any more. No message is needed, and a node that has never been blocked behaves as usual.

import type { Clock } from "../../../util/clock.js";
import type { Evaluate } from "../requests/evaluation.js";

/** A call that takes less than this share of the election timeout deposes no leader. */
const BLOCKING_SHARE = 0.5;
/** The successor may be slower. */
const GRACE_FACTOR = 2;
const PERIOD_FACTOR = 10;
/** It limits the outage if a leader loses its power during the period. */
const MAX_COUNTED_MS = 30_000;

export class ElectionGrace {
  #graceMs = 0;
  #endsMs = Number.NEGATIVE_INFINITY;

  constructor(
    private readonly clock: Pick<Clock, "nowMs">,
    private readonly electionTimeoutMs: number,
  ) {}

  /** How much longer than usual the leader may be silent. */
  get ms(): number {
    if (this.#graceMs > 0 && this.clock.nowMs() >= this.#endsMs) this.#graceMs = 0;
    return this.#graceMs;
  }

  /** Returns a function that calls `evaluate`, and notes how long that has blocked this node. */
  timed(evaluate: Evaluate): Evaluate {
    return (command, position) => {
      const startedMs = this.clock.nowMs();
      try {
        return evaluate(command, position);
      } finally {
        this.#blockedSince(startedMs);
      }
    };
  }

  #blockedSince(startedMs: number): void {
    const nowMs = this.clock.nowMs();
    if (nowMs - startedMs < BLOCKING_SHARE * this.electionTimeoutMs) return;
    const blockedMs = Math.min(nowMs - startedMs, MAX_COUNTED_MS);
    this.#graceMs = Math.max(this.ms, GRACE_FACTOR * blockedMs);
    this.#endsMs = Math.max(this.#endsMs, nowMs + PERIOD_FACTOR * blockedMs);
  }
}
