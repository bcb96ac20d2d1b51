// Decides whether the call at the front of a queue has too little time left to finish. Nothing is refused until a call that left the
// queue has really missed its deadline, so a backlog that fits loses nothing. Refusals are not recorded, and cause no others.

import { Latency } from "../../../util/latency.js";

/** A call may always wait for this share of its deadline. Otherwise refusals could empty the queue, which ends an overload. */
const MIN_WAIT_SHARE = 0.25;

export class DeadlineMargin {
  /** The time from leaving the queue to the end of a call. */
  readonly #latency = new Latency();
  #hasBacklog = false;
  #isOverloaded = false;

  /** @param spareShare under overload, a call must be able to finish with this share of its deadline to spare */
  constructor(private readonly spareShare = 0.1) {}

  /** Whether calls are waiting. The owner of the queue keeps it up to date. */
  get hasBacklog(): boolean {
    return this.#hasBacklog;
  }

  set hasBacklog(hasBacklog: boolean) {
    this.#hasBacklog = hasBacklog;
    this.#isOverloaded &&= hasBacklog;
  }

  /** Whether a call has missed its deadline in the current backlog. */
  get isOverloaded(): boolean {
    return this.#isOverloaded;
  }

  refuses(remainingMs: number, deadlineMs: number): boolean {
    if (!this.#isOverloaded || deadlineMs - remainingMs < MIN_WAIT_SHARE * deadlineMs) return false;
    // The latency counts twice because it varies, and because the response may have to reach a remote caller.
    return remainingMs < 2 * this.#latency.ms + this.spareShare * deadlineMs;
  }

  /** Records the end of a call that left the queue at `sentMs`. */
  ended(sentMs: number, nowMs: number, hasMissed: boolean): void {
    this.#latency.record(sentMs, nowMs);
    this.#isOverloaded ||= hasMissed && this.#hasBacklog;
  }
}
