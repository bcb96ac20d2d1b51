// Builds the error for a command that no node has served, because the nodes deny access, are down, or are out of reach.

import { REFUSALS, remedyForEndpoints } from "../../admin/diagnosis/endpoint-remedy.js";
import type { NodeFailure } from "../../admin/diagnosis/node-result.js";
import { adviceOf, remedy } from "../../raft/remedies/remedy.js";
import type { ClientOptions } from "../arguments.js";
import { CommandError, ExitStatus } from "../exit-status.js";

/** @param failures one for each node that was queried */
export function noResponse(
  failures: readonly NodeFailure[],
  { endpoints, group }: Pick<ClientOptions, "endpoints" | "group">,
): CommandError {
  if (failures.every(({ reason = "" }) => REFUSALS.has(reason))) {
    const problems = [...new Set(failures.map(({ why }) => why))].join("\n");
    return new CommandError(ExitStatus.failed, problems, failures[0]?.reason);
  }
  const wanted = group === undefined ? "no node responded" : `no node responded for group ${group}`;
  const problems = failures.map(({ why }) => why).join("\n");
  return new CommandError(
    ExitStatus.unavailable,
    `${wanted}: is one running at ${endpoints.join(", ")}?\n${problems}`,
    undefined,
    remedyForEndpoints(...failures),
  );
}

export function outOfReach(exitStatus: ExitStatus, problem: string, reason?: string): CommandError {
  const fix = remedy("reachMembers");
  return new CommandError(exitStatus, `${problem}: ${adviceOf(fix)}`, reason, fix);
}
