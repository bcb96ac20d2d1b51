// Chooses the advice for an endpoint that has not served a call. Starting a node does not help where one is already listening.

import { type Remedy, remedy } from "../../raft/remedies/remedy.js";
import { reportsEarlyClose, reportsTlsMismatch } from "../../rpc/transport-errors.js";
import type { NodeFailure } from "./node-result.js";

type Failure = Pick<NodeFailure, "why" | "reason">;

/** Reasons that mean that the cluster is reachable but denies access. */
export const REFUSALS: ReadonlySet<string> = new Set(["unauthenticated", "permissionDenied"]);
const WITHOUT_CONNECTION: ReadonlySet<string> = new Set(["unreachable", "connectionLost"]);

/** Returns undefined unless the failure proves that a server runs, and that it or the caller rejects the other's credentials. */
export function remedyForRefusal({ why, reason = "" }: Failure): Remedy | undefined {
  if (REFUSALS.has(reason)) return remedy("useCredentials");
  return reportsTlsMismatch(why) ? remedy("matchTls") : undefined;
}

/** Among several endpoints, one at which a server runs decides. */
export function remedyForEndpoints(...failures: readonly Failure[]): Remedy {
  const [refusal] = failures.flatMap((failure) => remedyForRefusal(failure) ?? []);
  if (refusal !== undefined) return refusal;
  if (failures.some(({ why }) => reportsEarlyClose(why))) return remedy("checkListener");
  const isDown = failures.every(({ reason }) => reason === undefined || WITHOUT_CONNECTION.has(reason));
  return remedy(isDown ? "nameEndpoints" : "checkServer");
}
