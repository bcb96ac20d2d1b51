// Reports the indexes and backfills of the databases in a process, and whether they still need their earlier definitions.

import {
  type DatabaseStatus,
  type DatabaseTaskStatus,
  type LeaseFailuresStatus,
  mergeTasks,
  type SlowHandlerStatus,
  TASK_STATES,
} from "../../../protocol/database-report.js";
import type { GroupId, NodeId } from "../../../raft/core/types.js";
import { memberIds } from "../../../raft/runtime/membership/membership.js";
import type { RaftNode } from "../../../raft/runtime/raft-node.js";
import type { PrometheusText } from "../../../server/services/monitoring/prometheus-text.js";
import type { Cancel } from "../../../util/clock.js";
import { summaryOf } from "../../../util/visible-text.js";
import type { Database } from "../../engine/database.js";
import { backfillStatuses, indexStatuses } from "../../engine/status.js";
import type { Machine } from "../../machine.js";
import { rowName } from "../../tables/key-text.js";
import type { TypedStateMachine } from "../../typed-state-machine.js";
import type { LoadCause, OpenViews } from "../../views/open-views.js";

const MAX_TASKS = 32;
const MAX_SLOW_HANDLERS = 8;

interface MonitoredDatabase {
  readonly groupId: GroupId;
  readonly node: Pick<RaftNode, "isLeader" | "membership">;
  readonly database: Database;
  readonly declaresPrevious: boolean;
}

export class DatabaseMonitor {
  readonly #open = new Map<GroupId, MonitoredDatabase>();
  readonly #views = new ViewMetrics();
  #expiriesOfClosed = 0;

  /** Ignores other kinds of machine. Returns the function to call when the replica is closed. */
  add(groupId: GroupId, node: MonitoredDatabase["node"], stateMachine: TypedStateMachine): Cancel {
    const { database, machine, views } = stateMachine;
    if (database !== undefined)
      this.#open.set(groupId, { groupId, node, database, declaresPrevious: machine.previous !== undefined });
    const removeViews = views && this.#views.add(views);
    return () => {
      if (this.#open.delete(groupId)) this.#expiriesOfClosed += database?.expiredLeases ?? 0;
      removeViews?.();
    };
  }

  /** Whether a node is a member of a group in which this machine is a database already. It can then not go back to `previous`. */
  hasRunOn(id: NodeId, machine: Machine): boolean {
    return this.#open
      .values()
      .some(
        ({ node, database }) =>
          database.schema === machine.storage.database &&
          database.isActive &&
          memberIds(node.membership).includes(id),
      );
  }

  statusOf(groupId: GroupId): DatabaseStatus | undefined {
    const replica = this.#open.get(groupId);
    return replica && databaseStatus([replica]);
  }

  /** @param tasks `led` leaves out the groups that other processes lead, so that the reports of all processes can be added up */
  status(tasks: "all" | "led"): DatabaseStatus | undefined {
    const replicas = [...this.#open.values()];
    if (replicas.length === 0) return undefined;
    return databaseStatus(
      replicas,
      replicas.filter(({ node }) => tasks === "all" || node.isLeader),
    );
  }

  writeMetrics(text: PrometheusText): void {
    const replicas = [...this.#open.values()];
    if (replicas.length === 0) return;
    this.#views.write(text);
    writeLeaseMetrics(text, replicas, this.#expiriesOfClosed);
    const tasks = mergeTasks(replicas.flatMap(tasksOf));
    for (const { kind, state } of TASK_STATES) {
      const count = tasks
        .filter((task) => task.kind === kind && task.state === state)
        .reduce((sum, { groups }) => sum + groups, 0);
      text.gauge("database_tasks", "Indexes and backfills, by state.", count, { kind, state });
    }
    for (const { kind, name, state, rows } of shown(tasks)) {
      const help = "Rows that the build or removal of an index, or a backfill, has visited.";
      text.gauge("database_task_rows", help, rows, { kind, name, state });
    }
    text.gauge(
      "database_needs_previous",
      "1 while this node needs the definitions in previous.",
      Number(replicas.some(({ database }) => database.needsPrevious)),
    );
  }
}

/** @param listed the replicas whose tasks are reported */
function databaseStatus(
  replicas: readonly MonitoredDatabase[],
  listed: readonly MonitoredDatabase[] = replicas,
): DatabaseStatus {
  const tasks = mergeTasks(listed.flatMap(tasksOf));
  const leaseFailures = leaseFailuresOf(replicas);
  return {
    declaresPrevious: replicas.some(({ declaresPrevious }) => declaresPrevious),
    needsPrevious: replicas.some(({ database }) => database.needsPrevious),
    tasks: shown(tasks),
    hasMoreTasks: tasks.length > MAX_TASKS,
    slowHandlers: slowestHandlers(replicas),
    ...(leaseFailures && { leaseFailures }),
  };
}

function slowestHandlers(replicas: readonly MonitoredDatabase[]): SlowHandlerStatus[] {
  const runs = replicas
    .flatMap(({ groupId, database }) =>
      database.slowHandlers.recent.map(({ name, durationMs }) => ({
        name: summaryOf(name),
        durationMs,
        groupId,
      })),
    )
    .sort((a, b) => b.durationMs - a.durationMs);
  const byName = new Map<string, SlowHandlerStatus>();
  for (const run of runs) if (!byName.has(run.name)) byName.set(run.name, run);
  return [...byName.values()].slice(0, MAX_SLOW_HANDLERS);
}

function tasksOf({ groupId, node, database }: MonitoredDatabase): DatabaseTaskStatus[] {
  const members = memberIds(node.membership).map(String);
  return [
    ...indexStatuses(database, members).map((index) => ({ ...index, kind: "index", waitingFor: [] })),
    ...backfillStatuses(database.catalog, members).map((backfill) => ({ ...backfill, kind: "backfill" })),
  ].map(({ kind, name, state, rows, waitingFor, failure }) => ({
    kind,
    name,
    state,
    groups: 1,
    rows: BigInt(rows),
    waitingFor: waitingFor.map(BigInt),
    ...(failure && { failure: { groupId, ...failure } }),
  }));
}

/** Bounds the number of tasks and the length of their texts. Names that are cut may become equal, so it merges again. */
function shown(tasks: readonly DatabaseTaskStatus[]): DatabaseTaskStatus[] {
  return mergeTasks(
    tasks.slice(0, MAX_TASKS).map(({ name, failure, ...task }) => ({
      ...task,
      name: summaryOf(name),
      failure: failure && { ...failure, table: summaryOf(failure.table), row: summaryOf(failure.row) },
    })),
  );
}

type Replicas = readonly { readonly groupId: GroupId; readonly database: Database }[];

/**
 * Only a leader counts leases.
 * @param expiriesOfClosed the expiries of the replicas that have been closed
 */
function writeLeaseMetrics(text: PrometheusText, replicas: Replicas, expiriesOfClosed: number): void {
  if (replicas.every(({ database }) => database.schema.leases === undefined)) return;
  const leases = sum(replicas, ({ countdowns }) => countdowns?.size ?? 0);
  const expiries = sum(replicas, ({ expiredLeases }) => expiredLeases) + expiriesOfClosed;
  text.gauge("database_leases", "Leases in the groups that this node leads.", leases);
  text.counter(
    "database_lease_expiries_total",
    "Leases that have expired while this node was the leader.",
    expiries,
  );
}

function leaseFailuresOf(replicas: Replicas): LeaseFailuresStatus | undefined {
  const count = sum(replicas, ({ countdowns }) => countdowns?.failures.size ?? 0);
  for (const { groupId, database } of replicas) {
    const [first] = database.countdowns?.failures.values() ?? [];
    if (first === undefined) continue;
    const { table, recordKey, error } = first;
    return { count, groupId, table, row: summaryOf(rowName(table, recordKey)), error: summaryOf(error) };
  }
  return undefined;
}

function sum(replicas: Replicas, of: (database: Database) => number): number {
  return replicas.reduce((total, { database }) => total + of(database), 0);
}

/** The metrics of the views of all databases in a process. */
class ViewMetrics {
  readonly #replicas = new Set<OpenViews>();
  readonly #loads: Record<LoadCause, number> = { opening: 0, snapshot: 0, backlog: 0 };

  add(views: OpenViews): Cancel {
    this.#replicas.add(views);
    views.onLoad = (cause) => {
      this.#loads[cause] += 1;
    };
    return () => this.#replicas.delete(views);
  }

  write(text: PrometheusText): void {
    const sum = (of: (views: OpenViews) => number): number =>
      [...this.#replicas].reduce((total, views) => total + of(views), 0);
    text.gauge(
      "database_views",
      "Open views, local and remote.",
      sum(({ readers }) => readers.size),
    );
    text.gauge(
      "database_view_backlog_bytes",
      "How far the slowest reader of a view is behind, summed over the groups.",
      sum(({ backlogBytes }) => backlogBytes),
    );
    for (const [cause, count] of Object.entries(this.#loads))
      text.counter("database_view_loads_total", "Loads of views that have begun, by cause.", count, {
        cause,
      });
  }
}
