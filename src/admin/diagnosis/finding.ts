// The results of diagnostic checks, one sentence each.

import { adviceOf, type Remedy } from "../../raft/remedies/remedy.js";

/**
 * How serious a finding is.
 * - `ok`: healthy.
 * - `warning`: works, but not for long, or not after the next failure.
 * - `problem`: does not work.
 */
export type Severity = "ok" | "warning" | "problem";

export interface Finding {
  readonly severity: Severity;
  /** A stable name for scripts, such as `quorum` or `checksums`. */
  readonly check: string;
  /** The thing that was checked, such as `node 2`, `cluster` or a folder. */
  readonly subject: string;
  /** All groups of the subject, which names only the first few. */
  readonly groups?: readonly bigint[];
  /** A sentence without a full stop. */
  readonly says: string;
  /** The recommended action, as a clause without a full stop. Always set unless the severity is `ok`. */
  readonly advice?: string;
  /** The same action as data. */
  readonly remedy?: Remedy;
  /** Marks a transient warning, during which a voter may be unavailable. `doctor --wait-ms` waits until it clears. */
  readonly passes?: true;
}

export type Subject = string | Required<Pick<Finding, "subject" | "groups">>;

export function ok(check: string, subject: string, says: string): Finding {
  return { severity: "ok", check, subject, says };
}

export function warning(check: string, subject: Subject, says: string, remedy: Remedy): Finding {
  const about = typeof subject === "string" ? { subject } : subject;
  return { severity: "warning", check, ...about, says, advice: adviceOf(remedy), remedy };
}

/** Creates a transient warning; see `Finding.passes`. */
export function passing(check: string, subject: Subject, says: string, remedy: Remedy): Finding {
  return { ...warning(check, subject, says, remedy), passes: true };
}

export function problem(check: string, subject: Subject, says: string, remedy: Remedy): Finding {
  return { ...warning(check, subject, says, remedy), severity: "problem" };
}

/** Says that every one of `count` nodes or members responds. */
export function allRespond(count: number, noun: string): string {
  return count === 1 ? `the only ${noun} responds` : `all ${count} ${noun}s respond`;
}

/** Formats a count as `1 problem` or `2 problems`. */
export function countOf(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? "" : "s"}`;
}
