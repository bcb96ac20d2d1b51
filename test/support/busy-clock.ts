import { setImmediate as nextTurn } from "node:timers/promises";
import { ManualClock } from "../../src/testing/manual-clock.js";

/** A clock on the real event loop, whose time passes only when the test's work calls `jump`. */
export class BusyClock extends ManualClock {
  override soon(run: () => void): void {
    setImmediate(run);
  }

  /** Returns the longest time between two turns of the event loop while `work` runs. */
  async longestTurnOf(work: () => Promise<unknown>): Promise<number> {
    let isDone = false;
    let longestMs = 0;
    const watch = async (): Promise<void> => {
      while (!isDone) {
        const startedMs = this.nowMs();
        await nextTurn();
        longestMs = Math.max(longestMs, this.nowMs() - startedMs);
      }
    };
    const watching = watch();
    try {
      await work();
    } finally {
      isDone = true;
    }
    await watching;
    return longestMs;
  }
}
