// Handles forwarded calls that got no response, and may have been applied.

import { ConnectError } from "@connectrpc/connect";
import { ErrorDetail_Outcome } from "../../gen/service_pb.js";
import { RaftNodeError } from "../../node/errors.js";
import { messageOf } from "../../util/thrown.js";
import { errorDetail, isKnownReason, outcomeOf, reasonOf } from "../connect-errors.js";

/** A call was sent to the leader, but no response arrived. */
export class ForwardedCallLost extends RaftNodeError {
  constructor(message: string, cause: unknown) {
    super("outcomeUnknown", message, { cause });
  }
}

/** Whether the leader may have applied a call that was forwarded to it. */
export function mayBeApplied(error: unknown): boolean {
  const { reason, outcome } = errorDetail(error) ?? {};
  const isStopped = reason === "nodeStopped" && outcome !== ErrorDetail_Outcome.NOT_APPLIED;
  return error instanceof ForwardedCallLost || reason === "outcomeUnknown" || isStopped;
}

/** An error of the last attempt says nothing about earlier attempts, unless it comes from the state machine. */
export function asUnknownOutcome(last: unknown): unknown {
  const reason = errorDetail(last)?.reason ?? reasonOf(last);
  const isResponse = !isKnownReason(reason) || reason === "leaseNotFound";
  // The client would attribute this to its own first attempt, and send the write again under a new id.
  const isForgotten = reason === "sessionExpired";
  if (isResponse || (!isForgotten && outcomeOf(last) !== ErrorDetail_Outcome.NOT_APPLIED)) {
    return last;
  }
  const message = last instanceof ConnectError ? last.rawMessage : messageOf(last);
  const problem = `an earlier attempt may have been applied, and the retry failed: ${message}`;
  return new RaftNodeError("outcomeUnknown", problem, { cause: last });
}
