// Transfers the leadership of many groups, and prints the plan, the progress and the result.

import { ConnectError, createClient } from "@connectrpc/connect";
import { countOf } from "../../admin/diagnosis/finding.js";
import { groupsNamed, isRunning, leadingReport } from "../../admin/diagnosis/group-view.js";
import { type ClusterGroup, type ClusterState, clusterStateOf } from "../../admin/hosts/cluster-state.js";
import { DEFAULT_PARALLEL } from "../../admin/hosts/executor.js";
import type { GroupProblem } from "../../admin/hosts/operation.js";
import { RaftAdminService } from "../../gen/raftnode/admin_pb.js";
import { groupDialer } from "../../protocol/group-dialer.js";
import type { GroupId, NodeId } from "../../raft/core/types.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { forEachConcurrently } from "../../util/for-each-concurrently.js";
import { withDialer } from "../client-session.js";
import { CommandError, ExitStatus } from "../exit-status.js";
import { type Output, toJsonLine } from "../output.js";
import { progressOn } from "../progress.js";
import { failure, type OperationOptions, reportProblems } from "./host-operation.js";
import { queryHost, requireOwnAddresses } from "./query-host.js";

export interface TransferOptions extends OperationOptions {
  /** Limits the transfers to the groups that this node leads. */
  readonly from?: NodeId;
}

interface Transfer {
  readonly group: GroupId;
  readonly leader: NodeId;
}

/** This many failures suggest a common cause, and each one may take the whole deadline. */
const MAX_CONSECUTIVE_FAILURES = 16;

/**
 * Makes `to` the leader of every group in which it votes. Without `to`, each leader chooses its successor.
 * @throws CommandError unless every such group was transferred
 */
export async function transferLeaders(
  to: NodeId | undefined,
  options: TransferOptions,
  output: Output,
): Promise<void> {
  const { from, dryRun = false, json = false } = options;
  const host = await queryHost(options, "all");
  const state = clusterStateOf(host);
  for (const id of [from, to]) if (id !== undefined) requireUp(state, id);
  if (to !== undefined && !host.groups.some(({ voters }) => voters.includes(to)))
    throw new CommandError(ExitStatus.failed, `node ${to} is not a voter in any group, and cannot lead`);
  const steps = state.groups.flatMap((group) => stepOf(group, from, to) ?? []);
  const transfers = steps.filter((step) => "leader" in step);
  if (!dryRun && transfers.length > 0) await requireOwnAddresses(host, options);
  const target = to === undefined ? "another voter" : `node ${to}`;
  for (const [leader, same] of Map.groupBy(transfers, (transfer) => transfer.leader)) {
    const groups = same.map(({ group }) => group);
    const action = `transfer from node ${leader} to ${target}`;
    if (!json) output.line(`${groupsNamed(groups)}: ${action}`);
    else if (dryRun) output.line(toJsonLine({ action, groups }));
  }
  const { leaders, failures } = await run(dryRun ? [] : transfers, to, state, options);
  const problems = [...steps.filter((step) => "problem" in step), ...failures];
  reportProblems(problems, output);
  const changed = leaders.size;
  const remaining = steps.length - leaders.size;
  const undone = changed === 0 ? "" : "; nodes move leaders back, unless they run with balanceLeaders: false";
  output.line(
    json
      ? toJsonLine({ leaderId: to ?? leaders.get(0n), changed, remaining })
      : `${countOf(changed, "group")} transferred to ${target}${undone}`,
  );
  if (problems.length === 0) return;
  throw failure(`${countOf(remaining, "group")} not transferred`, remedy("diagnose"));
}

function requireUp({ processes }: ClusterState, id: NodeId): void {
  const process = processes.get(id);
  if (process?.isUp === true) return;
  throw process === undefined
    ? failure(`node ${id} is not a member of this cluster`, remedy("listMembers"))
    : failure(`node ${id} does not respond`, remedy("needNode", id));
}

/** Returns undefined for a group that needs no transfer, or has no such voter. */
function stepOf(
  { id: group, reports }: ClusterGroup,
  from: NodeId | undefined,
  to: NodeId | undefined,
): Transfer | GroupProblem | undefined {
  const running = reports.filter(isRunning);
  const leading = leadingReport(running);
  const leader = leading?.processId;
  const voters = (leading === undefined ? running : [leading]).flatMap((report) => report.voters);
  const candidates = voters.filter((id) => id !== leader && id === (to ?? id));
  if (candidates.length === 0 || (from !== undefined && leader !== from)) return undefined;
  if (leader === undefined) return { group, problem: "there is no leader" };
  if (running.some(({ processId }) => candidates.includes(processId))) return { group, leader };
  return { group, problem: to === undefined ? "no other voter runs" : `node ${to} has no running replica` };
}

async function run(
  transfers: readonly Transfer[],
  to: NodeId | undefined,
  { processes }: ClusterState,
  options: TransferOptions,
): Promise<{ readonly leaders: ReadonlyMap<GroupId, NodeId>; readonly failures: readonly GroupProblem[] }> {
  const progress = progressOn();
  const leaders = new Map<GroupId, NodeId>();
  const failures: GroupProblem[] = [];
  let consecutiveFailures = 0;
  await withDialer(options, (dialer) =>
    forEachConcurrently(transfers, DEFAULT_PARALLEL, async ({ group, leader }) => {
      if (consecutiveFailures >= MAX_CONSECUTIVE_FAILURES) return;
      const transport = groupDialer(dialer, group).dial(processes.get(leader)?.address ?? "");
      const admin = createClient(RaftAdminService, transport);
      try {
        const response = await admin.transferLeader({ nodeId: to ?? 0n }, { timeoutMs: options.deadlineMs });
        leaders.set(group, response.leaderId);
        consecutiveFailures = 0;
      } catch (error) {
        failures.push({ group, problem: ConnectError.from(error).rawMessage });
        consecutiveFailures += 1;
      }
      progress.show(`${leaders.size} of ${transfers.length} groups transferred`);
    }),
  ).finally(() => progress.clear());
  return { leaders, failures };
}
