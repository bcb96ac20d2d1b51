// Diagnoses a database: the progress of its indexes and backfills, its slow or failing handlers, and whether the next release
// may delete `previous`.

import type { ProcessReport } from "../../gen/raftnode/host_pb.js";
import type { Member, MetricsResponse } from "../../gen/raftnode/metrics_pb.js";
import type { DatabaseTaskStatus } from "../../protocol/database-report.js";
import { nodesNamed } from "../../raft/remedies/nodes-named.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { obstacleOf, type TaskList, waitsForFormat } from "./database-tasks.js";
import { countOf, type Finding, ok, warning } from "./finding.js";

const CLUSTER = "cluster";

/** No finding makes `doctor --wait-ms` wait, because a backfill begins only after the rolling upgrade that uses it. */
export function checkTasks({ tasks, hasManyGroups }: TaskList): Finding[] {
  return tasks.filter(({ state }) => state !== "ready").map((task) => checkTask(task, hasManyGroups));
}

function checkTask(task: DatabaseTaskStatus, hasManyGroups: boolean): Finding {
  const { kind, name, state, groups, rows, waitingFor, failure } = task;
  const subject = `${kind} ${name}`;
  const place = hasManyGroups ? ` in ${countOf(groups, "group")}` : "";
  const obstacle = obstacleOf(task, hasManyGroups);
  const says = `${state}${place}, ${countOf(Number(rows), "row")} visited${obstacle && `; ${obstacle}`}`;
  if (failure !== undefined)
    return warning(kind, subject, says, remedy(kind === "index" ? "correctDuplicate" : "correctBackfill"));
  if (waitsForFormat(task)) return warning(kind, subject, says, remedy("enableIndexOptions"));
  if (waitingFor.length > 0) return warning(kind, subject, says, remedy("declareBackfill"));
  return ok(kind, subject, says);
}

export function checkSlowHandlers(responses: readonly { readonly metrics: MetricsResponse }[]): Finding[] {
  return responses.flatMap(({ metrics: { id, database } }) =>
    (database?.slowHandlers ?? []).map(({ name, durationMs, groupId }) => {
      const place = groupId === 0n ? "" : ` of group ${groupId}`;
      const says = `${name}${place} has blocked it for ${durationMs} ms within the last hour`;
      return warning("slowHandler", `node ${id}`, says, remedy("splitHandler"));
    }),
  );
}

export function checkLeaseEnds(responses: readonly { readonly metrics: MetricsResponse }[]): Finding[] {
  return responses.flatMap(({ metrics: { id, database } }) => {
    if (database?.leaseFailures === undefined) return [];
    const { count, groupId, table, row, error } = database.leaseFailures;
    const place = groupId === 0n ? "" : ` in group ${groupId}`;
    const says = `it cannot end ${countOf(count, "lease")}: onEnd fails for row ${row} of ${table}${place}: ${error}`;
    return warning("leaseEnd", `node ${id}`, says, remedy("correctOnEnd"));
  });
}

export function checkPreviousOfGroup(
  members: readonly Member[],
  replicas: readonly MetricsResponse[],
): Finding[] {
  return checkPrevious(
    members.map(({ id }) => {
      const metrics = replicas.find((replica) => replica.id === id);
      return { id, metrics, need: needOf(metrics) };
    }),
  );
}

export function checkPreviousOfProcesses(processes: readonly ProcessReport[]): Finding[] {
  return checkPrevious(
    processes
      .filter(({ id }) => id !== 0n)
      .map(({ id, metrics, groups }) => {
        const isComplete = groups !== undefined && groups.opening + groups.failed === 0;
        // A process without typed machines has no replica that could need anything.
        const need = metrics?.machineVersion === undefined ? "none" : needOf(metrics);
        return { id, metrics, need: need === "none" && !isComplete ? "unknown" : need };
      }),
  );
}

type Need = "needed" | "none" | "unknown";

interface NodeNeed {
  readonly id: bigint;
  readonly metrics: MetricsResponse | undefined;
  readonly need: Need;
}

function needOf(metrics: MetricsResponse | undefined): Need {
  if (metrics === undefined) return "unknown";
  // A node without a database still runs the earlier definitions.
  return metrics.database?.needsPrevious === false ? "none" : "needed";
}

function checkPrevious(nodes: readonly NodeNeed[]): Finding[] {
  if (!nodes.some(({ metrics }) => metrics?.database?.declaresPrevious === true)) return [];
  const having = (wanted: Need): bigint[] => nodes.flatMap(({ id, need }) => (need === wanted ? id : []));
  const needing = having("needed");
  const unknown = having("unknown");
  if (needing.length + unknown.length === 0) {
    const says = "no member needs the earlier definitions any more, so the next release may delete previous";
    return [ok("previous", CLUSTER, says)];
  }
  const says =
    needing.length > 0
      ? `the earlier definitions are still needed by ${nodesNamed(needing)}`
      : `it is not yet known whether the earlier definitions are needed by ${nodesNamed(unknown)}`;
  return [warning("previous", CLUSTER, says, remedy("keepPrevious"))];
}
