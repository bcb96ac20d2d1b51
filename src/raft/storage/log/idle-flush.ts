// Flushes the meta page of the last batch once writes have paused. Until that page is durable, damage to the batch cannot be told
// from a torn write after a power cut. Writes do not wait for this flush.

import type { Cancel, Clock } from "../../../util/clock.js";

const IDLE_MS = 1_000;

export class IdleFlush {
  #lastBatchMs = 0;
  #cancel: Cancel | undefined;

  constructor(
    private readonly clock: Pick<Clock, "nowMs" | "after">,
    private readonly flush: () => void,
  ) {}

  /** Notes the time instead of moving the timer, which would cost each batch more. */
  batchEnded(): void {
    this.#lastBatchMs = this.clock.nowMs();
    this.#cancel ??= this.clock.after(IDLE_MS, this.#check);
  }

  stop(): void {
    this.#cancel?.();
    this.#cancel = undefined;
  }

  readonly #check = (): void => {
    const leftMs = this.#lastBatchMs + IDLE_MS - this.clock.nowMs();
    this.#cancel = leftMs > 0 ? this.clock.after(leftMs, this.#check) : undefined;
    if (leftMs <= 0) this.flush();
  };
}
