// The errors that routing adds to those of the runtime.

import { RaftNodeError, type RaftNodeErrorDetail } from "../runtime/errors.js";
import {
  isKnownReason,
  type RaftNodeErrorCode,
  SERVICE_REASONS,
  type ServiceReason,
} from "../runtime/outcomes.js";

/** An error that originates in a service rather than in the node. `reason` identifies it. */
export class ServiceError extends Error {
  override readonly name: string = "ServiceError";
  constructor(
    readonly reason: ServiceReason,
    message: string,
  ) {
    super(message);
  }
}

export class ShuttingDown extends ServiceError {
  override readonly name = "ShuttingDown";
  constructor() {
    super("shuttingDown", "this node is shutting down: use another one");
  }
}

/** The failure of a forwarded attempt: the other node's response, or the loss of it. */
export class LeaderError extends RaftNodeError {
  constructor(
    reason: string,
    message: string,
    detail: RaftNodeErrorDetail,
    /** The leader, as far as that node knows. */
    readonly leaderAddress?: string | undefined,
  ) {
    super(codeOf(reason), message, detail);
  }
}

/** The closest codes for reasons that only the services have. */
const CODE_OF_REASON: ReadonlyMap<string, RaftNodeErrorCode> = new Map([
  ["shuttingDown", "nodeStopped"],
  ["otherCluster", "noLeader"],
  ["unauthenticated", "noLeader"],
  ["permissionDenied", "noLeader"],
]);

/** Returns the code with which a program that calls its own node learns of this reason. */
export function codeOf(reason: string): RaftNodeErrorCode {
  return isRuntimeReason(reason) ? reason : (CODE_OF_REASON.get(reason) ?? "outcomeUnknown");
}

function isRuntimeReason(reason: string): reason is RaftNodeErrorCode {
  return isKnownReason(reason) && reason !== "internal" && !SERVICE_REASONS.some((own) => own === reason);
}
