// What nodes report about their databases. Tasks are merged across groups and nodes, so a report is no larger for thousands of
// groups than for one. `DatabaseReport` in metrics.proto describes the fields.

/** The most urgent state comes first. */
export const TASK_STATES = [
  { kind: "backfill", state: "paused" },
  { kind: "index", state: "paused" },
  { kind: "index", state: "waiting" },
  { kind: "backfill", state: "waiting" },
  { kind: "index", state: "building" },
  { kind: "backfill", state: "running" },
  { kind: "index", state: "removing" },
  { kind: "backfill", state: "complete" },
  { kind: "index", state: "ready" },
] as const;

/** An index or a backfill, in all groups in which it has the same state. */
export interface DatabaseTaskStatus {
  readonly kind: string;
  readonly name: string;
  readonly state: string;
  readonly groups: number;
  readonly rows: bigint;
  readonly waitingFor: bigint[];
  readonly failure?:
    | { readonly groupId: bigint; readonly table: string; readonly row: string; readonly error: string }
    | undefined;
}

/** Counts the leases whose end has failed, and describes one of them. */
export interface LeaseFailuresStatus {
  readonly count: number;
  readonly groupId: bigint;
  readonly table: string;
  readonly row: string;
  readonly error: string;
}

/** A handler or a backfill that has recently blocked a node. */
export interface SlowHandlerStatus {
  readonly name: string;
  readonly durationMs: number;
  readonly groupId: bigint;
}

/** The indexes and backfills of the databases on a node, and whether they need their earlier definitions. */
export interface DatabaseStatus {
  readonly declaresPrevious: boolean;
  readonly needsPrevious: boolean;
  readonly tasks: DatabaseTaskStatus[];
  readonly hasMoreTasks: boolean;
  readonly slowHandlers?: SlowHandlerStatus[];
  readonly leaseFailures?: LeaseFailuresStatus;
}

/** Adds up the tasks that have the same name and state, and sorts them by urgency. It keeps the failure of the lowest group. */
export function mergeTasks(tasks: Iterable<DatabaseTaskStatus>): DatabaseTaskStatus[] {
  const merged = new Map<string, DatabaseTaskStatus>();
  for (const task of tasks) {
    const key = `${task.kind} ${task.state} ${task.name}`;
    const other = merged.get(key);
    merged.set(key, other === undefined ? task : sumOf(other, task));
  }
  const rankOf = (task: DatabaseTaskStatus): number =>
    TASK_STATES.findIndex(({ kind, state }) => kind === task.kind && state === task.state);
  return [...merged.values()].sort((a, b) => rankOf(a) - rankOf(b));
}

function sumOf(a: DatabaseTaskStatus, b: DatabaseTaskStatus): DatabaseTaskStatus {
  return {
    ...((b.failure?.groupId ?? 0n) < (a.failure?.groupId ?? 0n) ? b : a),
    groups: a.groups + b.groups,
    rows: a.rows + b.rows,
    waitingFor: [...new Set([...a.waitingFor, ...b.waitingFor])],
  };
}
