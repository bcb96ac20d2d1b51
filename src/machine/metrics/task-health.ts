// Remembers which `whileLeader` tasks of a replica are failing, for `doctor` and the metrics.

import type { Clock } from "../../util/clock.js";

/** A restarted task has recovered when it has run for twice as long as before its failure, within these bounds. */
const MIN_RECOVERY_MS = 10_000;
const MAX_RECOVERY_MS = 300_000;

export class TaskHealth {
  failures = 0;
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

  /** The task has returned, or no longer runs on this node. */
  ended(task: object): void {
    this.#hasRecovered.delete(task);
  }
}
