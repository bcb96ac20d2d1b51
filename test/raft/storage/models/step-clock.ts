import type { LogClock } from "../../../../src/raft/storage/log/log-file.js";
import type { Cancel } from "../../../../src/util/clock.js";

/** A clock for a log on real files, whose time passes only when it is told to. */
export class StepClock implements LogClock {
  #nowMs = 0;
  readonly #timers = new Set<{ readonly dueMs: number; readonly run: () => void }>();

  nowMs(): number {
    return this.#nowMs;
  }

  after(delayMs: number, run: () => void): Cancel {
    const timer = { dueMs: this.#nowMs + delayMs, run };
    this.#timers.add(timer);
    return () => void this.#timers.delete(timer);
  }

  soon(run: () => void): void {
    setImmediate(run);
  }

  /** Runs the timers that become due, also those that they set. */
  advance(ms: number): void {
    const endMs = this.#nowMs + ms;
    for (const timer of this.#timers) {
      if (timer.dueMs > endMs) continue;
      this.#nowMs = Math.max(this.#nowMs, timer.dueMs);
      this.#timers.delete(timer);
      timer.run();
    }
    this.#nowMs = endMs;
  }
}
