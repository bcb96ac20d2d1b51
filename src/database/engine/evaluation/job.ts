// The work of one entry, which the evaluator runs in a transaction.

import type { Payload } from "../../input/input.js";

export interface Job {
  /** The input as the entry records it. */
  readonly input: Payload;
  /** Returns the outcome. */
  run(now: number): string;
  /** Receives the outcome that the entry records, which is a failure if `run` has thrown or has written too much. */
  evaluated?(outcome: string): void;
}
