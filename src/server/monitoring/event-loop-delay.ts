// Measures event loop delay as the lateness of a 50 ms timer. Everything on the event loop is delayed equally, including
// elections and heartbeats.

import type { Cancel, Clock } from "../../util/clock.js";
import { Histogram, type HistogramView } from "../../util/histogram.js";

const SAMPLE_INTERVAL_MS = 50;

export class EventLoopDelay {
  readonly #delay = new Histogram();
  readonly #cancel: Cancel;
  #lastMs: number;

  constructor(clock: Clock) {
    this.#lastMs = clock.nowMs();
    this.#cancel = clock.every(SAMPLE_INTERVAL_MS, () => {
      const nowMs = clock.nowMs();
      this.#delay.record(Math.max(0, nowMs - this.#lastMs - SAMPLE_INTERVAL_MS));
      this.#lastMs = nowMs;
    });
  }

  view(): HistogramView {
    return this.#delay.view();
  }

  stop(): void {
    this.#cancel();
  }
}
