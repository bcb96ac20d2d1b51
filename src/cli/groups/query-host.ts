// Queries multi-group processes with the command's options.

import type { HostSurvey } from "../../admin/diagnosis/check-placement.js";
import { REFUSALS } from "../../admin/diagnosis/endpoint-remedy.js";
import type { NodeFailure } from "../../admin/diagnosis/node-result.js";
import { HostOperationError } from "../../admin/hosts/operation.js";
import { type GroupSelection, type NoHost, surveyHosts } from "../../admin/hosts/survey.js";
import { tunnelsOf } from "../../admin/hosts/tunnels.js";
import { failureOf } from "../../client/error.js";
import type { GroupId } from "../../raft/core/types.js";
import type { ClientOptions } from "../arguments.js";
import { withDialer } from "../client-session.js";
import { noResponse, outOfReach } from "../doctor/no-response.js";
import { CommandError, ExitStatus } from "../exit-status.js";

/** The queried process waits less than two seconds for its peers. */
const QUERY_DEADLINE_MS = 3_000;
/** The deadline after a timeout, as on overloaded or distant machines. */
const SECOND_DEADLINE_MS = 10_000;

/**
 * Surveys the processes. If all endpoints time out, it tries once more on new connections.
 * @throws CommandError if a process becomes unreachable during the query
 */
export async function survey(
  options: ClientOptions,
  selection: GroupSelection,
): Promise<HostSurvey | NoHost<NodeFailure>> {
  const first = await surveyOnce(options, selection, Math.min(options.deadlineMs, QUERY_DEADLINE_MS));
  const leftMs = Math.min(options.deadlineMs - QUERY_DEADLINE_MS, SECOND_DEADLINE_MS);
  const isLate =
    "failures" in first &&
    !isSingleGroupNode(first) &&
    first.failures.some(({ reason }) => reason === "deadlineExceeded");
  return isLate && leftMs > 0 ? surveyOnce(options, selection, leftMs) : first;
}

function surveyOnce(
  options: ClientOptions,
  selection: GroupSelection,
  timeoutMs: number,
): Promise<HostSurvey | NoHost<NodeFailure>> {
  return withDialer(options, async (dialer) => {
    const host = await surveyHosts(dialer, options.endpoints, selection, timeoutMs).catch(
      (error: unknown) => {
        if (!(error instanceof HostOperationError)) throw error;
        throw new CommandError(ExitStatus.unavailable, error.message, error.reason);
      },
    );
    if (!("failures" in host)) return host;
    const failures = host.failures.map(({ endpoint, error }): NodeFailure => {
      const { message, reason } = failureOf(error, endpoint, false, (failed) => dialer.neverSent(failed));
      return { endpoint, why: message, reason };
    });
    return { ...host, failures };
  });
}

/** For commands that call each process. @throws CommandError if none can be reached at its own address */
export async function requireOwnAddresses(host: HostSurvey, options: ClientOptions): Promise<void> {
  const tunnels = await withDialer(options, (dialer) => tunnelsOf(dialer, host, QUERY_DEADLINE_MS));
  if (tunnels !== undefined) throw outOfReach(ExitStatus.failed, "nothing was changed", "unreachable");
}

/** Whether an endpoint has responded that it is no multi-group process. */
export function isSingleGroupNode({ singleGroupNodes }: NoHost<NodeFailure>): boolean {
  return singleGroupNodes.length > 0;
}

/**
 * Returns the processes and their groups.
 * @throws CommandError if no multi-group process responds
 */
export async function queryHost(options: ClientOptions, selection: GroupSelection): Promise<HostSurvey> {
  const host = await survey(options, selection);
  if ("failures" in host) throw noResponse(host.failures, options);
  return host;
}

/**
 * Returns the processes and the replicas of one group. Returns undefined if the caller should ask the group itself: the nodes
 * have no other, or the token is not valid for whole processes.
 * @throws CommandError if no node has the group
 */
export async function queryOneGroup(
  options: ClientOptions,
  id: GroupId,
): Promise<HostSurvey | NoHost<NodeFailure> | undefined> {
  const host = await survey(options, { id });
  if ("failures" in host) {
    const isRefused = host.failures.some(({ reason = "" }) => REFUSALS.has(reason));
    return isRefused || isSingleGroupNode(host) ? undefined : host;
  }
  if (host.groups.length > 0) return host;
  const nodes = host.processes.flatMap(({ metrics, id: nodeId }) => (metrics === undefined ? [] : nodeId));
  const silent = host.processes.flatMap(({ metrics, address }) => (metrics === undefined ? address : []));
  const unknown = silent.length === 0 ? "" : `; no response from ${silent.join(", ")}`;
  const problem = `there is no group ${id} on the nodes ${nodes.join(", ")}${unknown}`;
  throw new CommandError(ExitStatus.failed, problem);
}
