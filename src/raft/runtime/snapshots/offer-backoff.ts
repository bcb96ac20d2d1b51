// Exponential backoff for snapshot offers. Without it, a peer that rejects a snapshot, for example for lack of space, would be
// offered it again with every heartbeat.

import { type Backoff, fullBackoffMs } from "../../../util/backoff.js";
import type { Clock } from "../../../util/clock.js";
import type { NodeId } from "../../core/types.js";

/** The first delay is shorter than a heartbeat interval, so an offer lost in transit is retried immediately. */
const BACKOFF: Backoff = { firstMs: 50, longestMs: 5_000 };
/** The backoff resets after this time without an offer. */
const FORGET_MS = 2 * BACKOFF.longestMs;

interface Offer {
  readonly atMs: number;
  /** The number of consecutive offers before this one. */
  readonly earlier: number;
}

export class OfferBackoff {
  #last: Map<NodeId, Offer> | undefined;

  constructor(private readonly clock: Pick<Clock, "nowMs">) {}

  /** Whether the peer may be offered a snapshot now. If so, that counts as an offer. */
  tryOffer(to: NodeId): boolean {
    const nowMs = this.clock.nowMs();
    this.#last ??= new Map();
    for (const [id, { atMs }] of this.#last) if (nowMs - atMs >= FORGET_MS) this.#last.delete(id);
    const last = this.#last.get(to);
    // The delay runs from the offer, so one that took longer than that to fail can be retried immediately.
    if (last !== undefined && nowMs - last.atMs < fullBackoffMs(BACKOFF, last.earlier)) return false;
    this.#last.set(to, { atMs: nowMs, earlier: last === undefined ? 0 : last.earlier + 1 });
    return true;
  }
}
