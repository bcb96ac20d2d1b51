// The event log of a simulation. Every line goes into a hash, and the most recent lines are kept for reports.

import { createHash } from "node:crypto";

const KEPT_LINES = 4_000;

export class Trace {
  readonly #hash = createHash("sha256");
  #kept: string[] = [];
  #lines = 0;
  #nowMs = 0;

  at(nowMs: number): void {
    this.#nowMs = nowMs;
  }

  add(source: string, event: string): void {
    const line = `${this.#nowMs.toFixed(3).padStart(10)}  ${source.padEnd(9)} ${event}`;
    this.#hash.update(line);
    this.#lines += 1;
    this.#kept.push(line);
    if (this.#kept.length >= 2 * KEPT_LINES) this.#kept = this.#kept.slice(-KEPT_LINES);
  }

  get lines(): number {
    return this.#lines;
  }

  /** Returns a hash of all lines so far. */
  digest(): string {
    return this.#hash.copy().digest("hex").slice(0, 16);
  }

  tail(lines: number): readonly string[] {
    return this.#kept.slice(Math.max(this.#kept.length - lines, 0));
  }
}
