// Queries multi-group processes with the command's options.

import type { HostSurvey } from "../../admin/diagnosis/check-placement.js";
import { HostOperationError } from "../../admin/hosts/operation.js";
import { type GroupSelection, surveyHosts } from "../../admin/hosts/survey.js";
import type { GroupId } from "../../core/types.js";
import type { ClientOptions } from "../arguments.js";
import { withDialer } from "../client-session.js";
import { CommandError, ExitStatus } from "../exit-status.js";

/** The queried process waits less than two seconds for its peers. */
const QUERY_DEADLINE_MS = 3_000;

/**
 * Returns the processes and their groups. Returns undefined if the endpoints have only group 0, or do not respond.
 * @throws CommandError if a process becomes unreachable during the query
 */
export async function queryHost(
  options: ClientOptions,
  selection: GroupSelection,
): Promise<HostSurvey | undefined> {
  const timeoutMs = Math.min(options.deadlineMs, QUERY_DEADLINE_MS);
  try {
    return await withDialer(options, (dialer) =>
      surveyHosts(dialer, options.endpoints, selection, timeoutMs),
    );
  } catch (error) {
    if (!(error instanceof HostOperationError)) throw error;
    throw new CommandError(ExitStatus.unavailable, error.message, error.reason);
  }
}

/**
 * Runs `queryHost` for one group, which must exist.
 * @throws CommandError if no node has the group
 */
export async function queryOneGroup(options: ClientOptions, id: GroupId): Promise<HostSurvey | undefined> {
  const host = await queryHost(options, { id });
  if (host === undefined || host.groups.length > 0) return host;
  const nodes = host.processes.flatMap(({ metrics, id: nodeId }) => (metrics === undefined ? [] : nodeId));
  const silent = host.processes.flatMap(({ metrics, address }) => (metrics === undefined ? address : []));
  const unknown = silent.length === 0 ? "" : `; no response from ${silent.join(", ")}`;
  const problem = `there is no group ${id} on the nodes ${nodes.join(", ")}${unknown}`;
  throw new CommandError(ExitStatus.failed, problem);
}
