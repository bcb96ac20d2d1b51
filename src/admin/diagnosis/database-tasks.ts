// Collects the indexes and backfills of a database from the reports of its nodes, and words them for `status`, `doctor` and the
// console.

import type { MetricsResponse } from "../../gen/raftnode/metrics_pb.js";
import { type DatabaseTaskStatus, mergeTasks } from "../../protocol/database-report.js";
import { nodesNamed } from "../../raft/remedies/nodes-named.js";

export interface TaskList {
  readonly tasks: readonly DatabaseTaskStatus[];
  /** Whether the nodes have left out less urgent tasks. */
  readonly hasMore: boolean;
  readonly hasManyGroups: boolean;
}

export const MORE_TASKS = "Less urgent indexes and backfills are left out.";

/** Returns the tasks of one group, as the replica that has applied the most knows them. */
export function tasksOfGroup(replicas: readonly MetricsResponse[]): TaskList {
  const reports = replicas
    .filter(({ database }) => database !== undefined)
    .sort((a, b) => Number(b.applied - a.applied));
  const [newest] = reports;
  // The replica that holds an index back does not know of it.
  const heldBack = reports.find(
    ({ typedMachineFormat, database }) =>
      typedMachineFormat > (newest?.typedMachineFormat ?? 0) && database?.tasks.some(waitsForFormat),
  );
  const { tasks = [], hasMoreTasks = false } = (heldBack ?? newest)?.database ?? {};
  return { tasks, hasMore: hasMoreTasks, hasManyGroups: false };
}

/** Adds up the tasks of processes, each of which reports the groups that it leads. */
export function tasksOfProcesses(
  processes: readonly { readonly metrics?: MetricsResponse | undefined }[],
): TaskList {
  const reports = processes.flatMap(({ metrics }) => metrics?.database ?? []);
  return {
    tasks: mergeTasks(reports.flatMap(({ tasks }) => tasks)),
    hasMore: reports.some(({ hasMoreTasks }) => hasMoreTasks),
    hasManyGroups: true,
  };
}

export function waitsForFormat({ kind, state }: DatabaseTaskStatus): boolean {
  return kind === "index" && state === "waiting";
}

/** Says why a task is paused or waiting. Returns an empty string for any other. */
export function obstacleOf(task: DatabaseTaskStatus, hasManyGroups: boolean): string {
  const { state, waitingFor, failure } = task;
  if (waitsForFormat(task)) return "it takes effect once the leader has enabled its format";
  if (failure !== undefined) {
    const { row, table, groupId, error } = failure;
    return `row ${row} of table ${table}${hasManyGroups ? ` in group ${groupId}` : ""} has failed: ${error}`;
  }
  if (waitingFor.length > 0) {
    const nodes = nodesNamed(waitingFor.toSorted((a, b) => Number(a - b)));
    return `${nodes} ${waitingFor.length === 1 ? "has" : "have"} not declared it`;
  }
  return state === "waiting" ? "indexes and earlier backfills come first" : "";
}
