// Formats the indexes and backfills of a database for `status`.

import { toJson } from "@bufbuild/protobuf";
import { MORE_TASKS, obstacleOf, type TaskList } from "../../admin/diagnosis/database-tasks.js";
import { DatabaseReportSchema, type MetricsResponse } from "../../gen/raftnode/metrics_pb.js";
import { formatTable } from "../output.js";

/** Returns the table after an empty line, or nothing if there are no tasks. */
export function databaseTable({ tasks, hasMore, hasManyGroups }: TaskList): string[] {
  if (tasks.length === 0) return [];
  const rows = tasks.map((task) => [
    `${task.kind} ${task.name}`,
    task.state,
    ...(hasManyGroups ? [`${task.groups}`] : []),
    `${task.rows}`,
    obstacleOf(task, hasManyGroups),
  ]);
  const heading = ["database", "state", ...(hasManyGroups ? ["groups"] : []), "rows visited", ""];
  const table = formatTable(heading, rows, new Set(["groups", "rows visited"]));
  return ["", ...table, ...(hasMore ? [MORE_TASKS] : [])];
}

export function databaseJson({ database }: MetricsResponse): unknown {
  return database && toJson(DatabaseReportSchema, database, { alwaysEmitImplicit: true });
}
