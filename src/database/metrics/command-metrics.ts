// Counts and times the commands of typed machines. The groups of a process share one instance, so a counter lasts while any of them
// has the command.

import { Histogram } from "../../util/histogram.js";
import { Outcome } from "../ledger/entry-format.js";

/** Most handlers take microseconds. */
const BOUNDS_MS = [0.01, 0.03, 0.1, 0.3, 1, 3, 10, 30, 100, 300, 1_000];
/** Names come from definitions, never from callers, but a program may generate a definition for each group. */
const MAX_NAMES = 256;
const OTHER_NAMES = "(other)";

export interface CommandCounts {
  readonly duration: Histogram;
  rejections: number;
  failures: number;
}

export class CommandMetrics {
  readonly #byName = new Map<string, CommandCounts>();

  get byName(): ReadonlyMap<string, Readonly<CommandCounts>> {
    return this.#byName;
  }

  /** Starts the counters at zero, because Prometheus misses the first increase of a series that did not exist. */
  declare(names: Iterable<string>): void {
    for (const name of names) this.#countsOf(name);
  }

  /** Drops the counts of the other commands. */
  retain(isDefined: (name: string) => boolean): void {
    for (const name of this.#byName.keys())
      if (name !== OTHER_NAMES && !isDefined(name)) this.#byName.delete(name);
  }

  /** Runs a command, and returns its outcome. */
  measure(name: string, execute: () => string): string {
    const startMs = performance.now();
    const outcome = execute();
    this.record(name, outcome, performance.now() - startMs);
    return outcome;
  }

  record(name: string, outcome: string, durationMs: number): void {
    const counts = this.#countsOf(name);
    counts.duration.record(durationMs);
    if (outcome[0] === Outcome.rejected) counts.rejections += 1;
    if (outcome[0] === Outcome.failed) counts.failures += 1;
  }

  #countsOf(name: string): CommandCounts {
    const known = this.#byName.get(name);
    if (known !== undefined) return known;
    if (this.#byName.size >= MAX_NAMES && name !== OTHER_NAMES) return this.#countsOf(OTHER_NAMES);
    const counts = { duration: new Histogram(BOUNDS_MS), rejections: 0, failures: 0 };
    this.#byName.set(name, counts);
    return counts;
  }
}
