// Keeps track of the `whileLeader` tasks of a replica: which are open, and which are failing, for `doctor` and the metrics.

import type { Clock } from "../../util/clock.js";
import { endsWithin } from "../../util/delay.js";

/** A restarted task has recovered when it has run for twice as long as before its failure, within these bounds. */
const MIN_RECOVERY_MS = 10_000;
const MAX_RECOVERY_MS = 300_000;

export class TaskHealth {
  failures = 0;
  /** The `close` of each task that is open. */
  readonly closers = new Set<() => Promise<void>>();
  /** Whether the replica has closed its tasks, and no longer waits for them. */
  isClosed = false;
  readonly #hasRecovered = new Map<object, () => boolean>();

  get failing(): number {
    return [...this.#hasRecovered.values()].filter((hasRecovered) => !hasRecovered()).length;
  }

  failed(task: object, clock: Pick<Clock, "nowMs">, ranMs: number, restartInMs: number): void {
    const recoveryMs = Math.min(Math.max(2 * ranMs, MIN_RECOVERY_MS), MAX_RECOVERY_MS);
    const recoversAtMs = clock.nowMs() + restartInMs + recoveryMs;
    this.failures += 1;
    this.#hasRecovered.set(task, () => clock.nowMs() >= recoversAtMs);
  }

  /** The task keeps running long after its signal was aborted. */
  overdue(task: object): void {
    this.failures += 1;
    this.#hasRecovered.set(task, () => false);
  }

  /** Stops all tasks, and waits until they have returned or the time has passed. */
  async closeAll(clock: Pick<Clock, "after">, limitMs: number): Promise<void> {
    const closing = [...this.closers].map((close) => close());
    this.closers.clear();
    if (closing.length > 0) await endsWithin(clock, limitMs, Promise.all(closing));
    this.isClosed = true;
  }

  /** The task has returned, or no longer runs on this node. */
  ended(task: object): void {
    this.#hasRecovered.delete(task);
  }
}
