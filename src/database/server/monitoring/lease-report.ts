// What the metrics and `doctor` show of the leases of a process's databases. Only a leader counts leases.

import type { LeaseFailuresStatus } from "../../../protocol/database-report.js";
import type { GroupId } from "../../../raft/core/types.js";
import type { PrometheusText } from "../../../server/services/monitoring/prometheus-text.js";
import { summaryOf } from "../../../util/visible-text.js";
import type { Database } from "../../engine/database.js";
import { rowName } from "../../tables/key-text.js";

type Replicas = readonly { readonly groupId: GroupId; readonly database: Database }[];

/** @param expiriesOfClosed the expiries of the replicas that have been closed */
export function writeLeaseMetrics(text: PrometheusText, replicas: Replicas, expiriesOfClosed: number): void {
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

export function leaseFailuresOf(replicas: Replicas): LeaseFailuresStatus | undefined {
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
