// Explains a backup or an export that has lost its node. It cannot continue on another, whose snapshot is of another moment.

import { PlacementError } from "../../client/error.js";
import { isTlsMismatch } from "../../rpc/transport-errors.js";

const NODE_LOST: ReadonlySet<string> = new Set(["connectionLost", "nodeStopped", "shuttingDown"]);

/** Returns any other error unchanged. @param isLeader whether the node was chosen as the leader, instead of named by the caller */
export function explainLostSource(error: unknown, isLeader: boolean): unknown {
  if (!(error instanceof PlacementError) || isTlsMismatch(error)) return error;
  const { endpoint, message, reason, outcome, cause } = error;
  // The other nodes name a dead leader until they have noticed its death.
  if (!NODE_LOST.has(reason) && !(isLeader && reason === "unreachable")) return error;
  const node = isLeader ? "the leader" : "the node";
  const problem = `the snapshot was not received, probably because ${node} at ${endpoint} has stopped or cannot be reached from here`;
  return new PlacementError(`${problem} (${message}): try again`, reason, outcome, endpoint, cause);
}
