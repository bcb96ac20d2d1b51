// Defines the error that the recovery of a node throws.

import { adviceOf, type Remedy, withRemedy } from "../../raft/remedies/remedy.js";

/**
 * The reason for a {@link RecoveryError}.
 *
 * - `usage`: the options are invalid, or do not account for every node.
 * - `neverMember`: the folder holds no group that knows its members.
 * - `inconsistent`: the members cannot be changed safely as requested, or a report is outdated.
 * - `majorityResponds`: a group that would get new voters still has a majority.
 * - `auditUnwritable`: the node is recovered, but its audit file is incomplete.
 */
export type RecoveryErrorReason =
  "usage" | "neverMember" | "inconsistent" | "majorityResponds" | "auditUnwritable";

/** Thrown when a node cannot be recovered. Nothing has changed, unless the reason is `auditUnwritable`. */
export class RecoveryError extends Error {
  override readonly name = "RecoveryError";

  constructor(
    readonly reason: RecoveryErrorReason,
    message: string,
  ) {
    super(message);
  }
}

export function refusal(reason: RecoveryErrorReason, problem: string, fix: Remedy): RecoveryError {
  return withRemedy(new RecoveryError(reason, `${problem}: ${adviceOf(fix)}`), fix);
}

export function usage(message: string): RecoveryError {
  return new RecoveryError("usage", message);
}
