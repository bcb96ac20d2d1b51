// Exponential backoff for snapshot offers. Without it, a peer that rejects a snapshot, for example for lack of space, would be
// offered it again with every heartbeat.

import { type Backoff, fullBackoffMs } from "../../../util/backoff.js";
import type { Clock } from "../../../util/clock.js";
import type { LogIndex, NodeId } from "../../core/types.js";

/** The first delay is shorter than a heartbeat interval, so an offer lost in transit is retried immediately. */
const BACKOFF: Backoff = { firstMs: 50, longestMs: 5_000 };
/** The backoff resets after this time without an offer. */
const FORGET_MS = 2 * BACKOFF.longestMs;

interface Offer {
  readonly atMs: number;
  readonly matched: LogIndex;
  /** The number of consecutive offers that have failed before this one. */
  readonly earlier: number;
}

export class OfferBackoff {
  #last: Map<NodeId, Offer> | undefined;

  constructor(private readonly clock: Pick<Clock, "nowMs">) {}

  /** Whether the peer may be offered a snapshot now. If so, that counts as an offer, which has failed unless `matched` grows. */
  tryOffer(to: NodeId, matched: LogIndex): boolean {
    const nowMs = this.clock.nowMs();
    this.#last ??= new Map();
    for (const [id, { atMs }] of this.#last) if (nowMs - atMs >= FORGET_MS) this.#last.delete(id);
    const previous = this.#last.get(to);
    const last = previous !== undefined && matched <= previous.matched ? previous : undefined;
    // The delay runs from the offer, so one that took longer than that to fail can be retried immediately.
    if (last !== undefined && nowMs - last.atMs < fullBackoffMs(BACKOFF, last.earlier)) return false;
    this.#last.set(to, { atMs: nowMs, matched, earlier: last === undefined ? 0 : last.earlier + 1 });
    return true;
  }
}
