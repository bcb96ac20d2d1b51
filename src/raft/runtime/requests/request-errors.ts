// Builds the errors that callers of RaftNode see, including those for the core's rejections.

import { assertNever } from "../../core/errors.js";
import { leaderOf } from "../../core/raft/state.js";
import type { RawNode } from "../../core/raw-node.js";
import { type DropReason, NO_NODE, type NodeId } from "../../core/types.js";
import { invalid, RaftNodeError } from "../errors.js";
import { impairmentOf } from "../status/impairment.js";

export function notLeader(leaderId: NodeId | undefined): RaftNodeError {
  const leader = leaderId === undefined ? "no leader is known" : `node ${leaderId} leads`;
  return new RaftNodeError("notLeader", `this node is not the leader; ${leader}`, { leaderHint: leaderId });
}

export function commandTooLarge(bytes: number, maxBytes: number): RaftNodeError {
  return new RaftNodeError("tooLarge", `a command may have at most ${maxBytes} bytes, this one has ${bytes}`);
}

export function nodeStopped(what: string): RaftNodeError {
  return new RaftNodeError("nodeStopped", `the node stopped; ${what}`);
}

/** The error for a call that arrived after the stop, or had not started. */
export function alreadyStopped(why = ""): RaftNodeError {
  const message = `the node stopped; ${why}nothing was done; use another node`;
  return new RaftNodeError("nodeStopped", message, { outcome: "notApplied" });
}

const REMOVED = "this node was removed from its group and no longer participates";

export function notMember(): RaftNodeError {
  return new RaftNodeError("notMember", `${REMOVED}; nothing was done; use another node`);
}

/** The error for a proposal that was appended before this node was removed. */
export function removedMeanwhile(): RaftNodeError {
  return new RaftNodeError(
    "outcomeUnknown",
    `${REMOVED}; earlier proposals may or may not be applied; use another node`,
  );
}

export function tooManyWaiting(count: number, what: string): RaftNodeError {
  return overloaded(`${count} ${what} are waiting`);
}

/** The error for a call that the node has no capacity for. It has no stack trace, which would be half the cost of a refusal. */
export function overloaded(problem: string): RaftNodeError {
  const { stackTraceLimit } = Error;
  // Unlike an assignment, this does not throw under `--frozen-intrinsics`.
  Reflect.set(Error, "stackTraceLimit", 0);
  const error = new RaftNodeError("inboxFull", `${problem}; slow down and retry`);
  Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
  return error;
}

export function noSpace(space: "full" | "exhausted"): RaftNodeError {
  const affected =
    space === "full"
      ? "new commands are refused"
      : "even deletes are refused, because the reserve is used up";
  return new RaftNodeError(
    "noSpace",
    `the leader is running out of space for its log: ${affected}; free disk space or raise the quota of the log`,
  );
}

/** The error for a proposal that the core rejected, and that will therefore never be applied. */
export function proposalDropped(reason: DropReason, leaderId: NodeId | undefined): RaftNodeError {
  switch (reason) {
    case "noLeader":
    case "forwardingDisabled":
      return notLeader(leaderId);
    case "malformedConfChange":
      return invalid("the data is not an encoded ConfChangeV2");
    case "notMember":
      return dropped(reason, "the leader is no longer a member of the group");
    case "transferInProgress":
      return dropped(reason, "leadership is being transferred; retry shortly");
    case "uncommittedLimit":
      return dropped(
        reason,
        "the limit of uncommitted entries is reached; retry when some have been committed",
      );
    case "readLimit":
      return dropped(reason, "the leader has too many reads waiting; retry shortly");
    case "pendingConfChange":
      return dropped(reason, "a membership change has to be applied first; retry shortly");
    case "jointMismatch":
    case "invalidMessage":
    case "notAVoter":
    case "localMessage":
    case "unknownPeer":
    case "notPromotable":
    case "requestSnapshotDropped":
      return dropped(reason, `Raft rejected the request: ${reason}`);
    default:
      return assertNever(reason);
  }
}

/**
 * Like `proposalDropped`, but asks the core for the leader. The core may have stepped down in this cycle, which the runtime learns
 * only at its end.
 */
export function droppedBy({ raft }: RawNode, reason: DropReason): RaftNodeError {
  const leaderId = leaderOf(raft);
  return proposalDropped(reason, leaderId === NO_NODE ? undefined : leaderId);
}

/** The error for an entry that was appended here and then replaced by another leader's committed entry. */
export function overwritten(): RaftNodeError {
  return new RaftNodeError(
    "proposalDropped",
    "leadership changed and another entry was committed in its place; it was not applied and never will be",
  );
}

function dropped(reason: DropReason, message: string): RaftNodeError {
  return new RaftNodeError("proposalDropped", message, { reason });
}

/** The error for a node that has lost its state. Nothing was done, and another node may serve the call. */
export function stateLost(code: "noLeader" | "readDropped"): RaftNodeError {
  return new RaftNodeError(code, `${impairmentOf("stateLost").message}: retry later, or use another node`);
}

/** The error for a replica that has diverged. Nothing was done, and another node may serve the call. */
export function quarantined(code: "noLeader" | "readDropped"): RaftNodeError {
  return new RaftNodeError(code, `${impairmentOf("diverged").message}: use another node`);
}

/** The error for a proposal whose result would come from a diverged state. */
export function divergedMeanwhile(): RaftNodeError {
  return new RaftNodeError(
    "outcomeUnknown",
    `${impairmentOf("diverged").message}; earlier proposals may or may not be applied; use another node`,
  );
}
