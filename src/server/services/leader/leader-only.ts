// Restricts a service to the leader. The other nodes respond with the leader's address.

import type { Interceptor } from "@connectrpc/connect";
import { toConnectError } from "../../../protocol/connect-errors.js";
import { markAsNotStarted } from "../../../protocol/retry-safety.js";
import type { NodeId } from "../../../raft/core/types.js";
import { requireLeader } from "../../../raft/routing/leader-router.js";

/** The part of a RaftNode that `leaderOnly` uses. */
export interface LedNode {
  readonly isLeader: boolean;
  readonly leaderId: NodeId | undefined;
  readonly leaderAddress: string | undefined;
}

/**
 * An interceptor that refuses calls on followers with `notLeader` (FailedPrecondition) and the leader's address:
 * `router.service(MyService, implementation, { interceptors: [leaderOnly(node)] })`. A leader that was just replaced may not know
 * that yet, so whatever must not be stale still has to use `propose` or `readIndex`.
 */
export function leaderOnly(node: LedNode): Interceptor {
  return (next) => async (request) => {
    try {
      requireLeader(node);
    } catch (error) {
      throw markAsNotStarted(toConnectError(error, "write", node), request.method);
    }
    return next(request);
  };
}
