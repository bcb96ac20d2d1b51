// The options that control how members compare their states.

import type { LogIndex } from "../../core/types.js";
import { invalid } from "../errors.js";

export const COMPARISON_MODES = ["quarantine", "report", "off"] as const;

/** Options for the comparison of states between the members of a group. */
export interface ComparisonOptions {
  /**
   * What a replica does when its state differs from that of a majority. Default `quarantine`.
   *
   * - `quarantine`: it reports the divergence, serves no reads, gives up leadership and sends its state to nobody. It still votes.
   * - `report`: it reports the divergence, and keeps serving.
   * - `off`: it takes no part in comparisons.
   */
  readonly mode?: (typeof COMPARISON_MODES)[number] | undefined;
  /** The time between comparisons while the state changes. A large state is scanned less often. Default 5,000. */
  readonly intervalMs?: number | undefined;
}

/** The range of log entries in which a replica's state began to differ from that of a majority. */
export interface Divergence {
  /** The last index at which it agreed. 0 if it had not agreed since it started. */
  readonly agreedIndex: LogIndex;
  /** The first index at which it was found to differ. */
  readonly index: LogIndex;
  /** True if the replica has committed another entry than its leader at `index`. It is then quarantined in every mode. */
  readonly forked?: true;
}

/** Keeps a divergence across restarts, so that the replica does not serve until it has been compared again. */
export interface DivergenceStore {
  readonly initial: Divergence | undefined;
  /** Saves in the background, and never throws. Undefined deletes the record. */
  save(divergence: Divergence | undefined): void;
}

export interface ComparisonSettings {
  readonly mode: (typeof COMPARISON_MODES)[number];
  readonly intervalMs: number;
}

export const DEFAULT_COMPARISON: ComparisonSettings = { mode: "quarantine", intervalMs: 5_000 };

/** @throws RaftNodeError `invalidArgument` naming the option. */
export function completeComparison(options: ComparisonOptions = {}): ComparisonSettings {
  if (typeof options !== "object" || options === null)
    throw invalid(`comparison must be an object such as { mode: "report" }, got ${JSON.stringify(options)}`);
  const { mode = DEFAULT_COMPARISON.mode, intervalMs = DEFAULT_COMPARISON.intervalMs } = options;
  if (!COMPARISON_MODES.includes(mode))
    throw invalid(
      `comparison.mode must be one of ${COMPARISON_MODES.join(", ")}, got ${JSON.stringify(mode)}`,
    );
  if (!(intervalMs > 0)) throw invalid(`comparison.intervalMs must be greater than 0, got ${intervalMs}`);
  return { mode, intervalMs };
}
