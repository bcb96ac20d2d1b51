// Formats node metrics for `status`.

import { toJson } from "@bufbuild/protobuf";
import { MORE_TASKS, obstacleOf, type TaskList, tasksOfGroup } from "../../admin/diagnosis/database-tasks.js";
import { DatabaseReportSchema, type MetricsResponse } from "../../gen/raftnode/metrics_pb.js";
import { versionLabel } from "../../protocol/machine-version.js";
import { adviceOf, remedy } from "../../raft/remedies/remedy.js";
import { formatTable, toJsonLine } from "../output.js";
import { roleName } from "../roles.js";

export type NodeResponse =
  | { readonly endpoint: string; readonly metrics: MetricsResponse }
  | {
      readonly endpoint: string;
      readonly id?: bigint;
      /** Shown instead of a role. Absent if the node did not respond. */
      readonly state?: string;
      readonly problem: string;
    };

const NUMBERS = ["id", "term", "leader", "first", "last", "commit", "applied", "snapshot"];

export function nodeTable(responses: readonly NodeResponse[]): string[] {
  const rows = responses.map((response) => [response.endpoint, ...cellsOf(response)]);
  const nodes = responses.flatMap((response) => ("metrics" in response ? response.metrics : []));
  const versions = versionHeadings(nodes);
  const heading = ["endpoint", "id", "role", ...NUMBERS.slice(1), ...versions];
  const table = formatTable(heading, rows, new Set(NUMBERS));
  const problems = responses.flatMap((response) =>
    "problem" in response ? [response.problem] : remarksOn(response.metrics),
  );
  return [
    ...table,
    ...(problems.length === 0 ? [] : ["", ...problems]),
    ...databaseTable(tasksOfGroup(nodes)),
  ];
}

/** The columns of the machine appear only if a node runs a typed machine. */
export function versionHeadings(nodes: readonly MetricsResponse[]): string[] {
  const isTyped = nodes.some(({ machineVersion }) => machineVersion !== undefined);
  return isTyped ? ["version", "machine", "enabled"] : ["version"];
}

export function versionCells(metrics: MetricsResponse): string[] {
  const { version, machineVersion, enabledMachineVersion = 1, migrating, migrationFailure } = metrics;
  const failed = migrationFailure === undefined ? "" : " (migration failed)";
  const note = migrating === true ? " (migrating)" : failed;
  return machineVersion === undefined
    ? [version]
    : [version, `${versionLabel(machineVersion)}`, `${versionLabel(enabledMachineVersion)}${note}`];
}

function remarksOn({ id, impairment, waitingFor, removed }: MetricsResponse): string[] {
  return [
    ...(impairment === "" ? [] : [`node ${id} cannot serve: ${impairment}`]),
    ...(waitingFor === undefined ? [] : [`node ${id}: ${waitingFor}`]),
    ...(removed && waitingFor === undefined
      ? [`node ${id} was removed: ${adviceOf(remedy("removed", id))}`]
      : []),
  ];
}

function cellsOf(response: NodeResponse): string[] {
  if ("problem" in response) return [String(response.id ?? ""), response.state ?? "no response"];
  const { metrics } = response;
  return [
    String(metrics.id),
    roleName(metrics.role),
    String(metrics.term),
    metrics.leaderId === 0n ? "none" : String(metrics.leaderId),
    String(metrics.firstIndex),
    String(metrics.lastIndex),
    String(metrics.commit),
    String(metrics.applied),
    String(metrics.snapshotIndex),
    ...versionCells(metrics),
  ];
}

/** Formats one node as a labelled line, for streamed output that cannot be aligned as a table. */
export function nodeLine(response: NodeResponse, width: number): string {
  const endpoint = response.endpoint.padEnd(width);
  if ("problem" in response) return `${endpoint}  no response: ${response.problem}`;
  const { id, role, term, leaderId, lastIndex, commit, applied } = response.metrics;
  const leader = leaderId === 0n ? "none" : String(leaderId);
  const { machineVersion, enabledMachineVersion = 1 } = response.metrics;
  const machine =
    machineVersion === undefined
      ? ""
      : `  machine ${versionLabel(machineVersion)}  enabled ${versionLabel(enabledMachineVersion)}`;
  return `${endpoint}  node ${id}  ${roleName(role)}  term ${term}  leader ${leader}  last ${lastIndex}  commit ${commit}  applied ${applied}${machine}`;
}

export function nodeJson(response: NodeResponse): string {
  if ("problem" in response) return toJsonLine(response);
  const { $typeName, $unknown, role, membership, peers, addressList, ...numbers } = response.metrics;
  return toJsonLine({
    endpoint: response.endpoint,
    ...numbers,
    addresses: addressList?.addresses,
    advertise: addressList?.advertise,
    database: databaseJson(response.metrics),
    role: roleName(role),
    members: membership?.members.map(({ id, address, learner }) => ({ id, address, learner })) ?? [],
    peers: peers.map(({ $typeName: _type, $unknown: _rest, ...peer }) => peer),
  });
}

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
