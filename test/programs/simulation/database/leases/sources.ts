// Replaces src/testing/cluster/test-leases.ts. A replica's `leases` are then the sources that `DatabaseService` calls, so that a
// holder can run outside of the nodes, and outlive them.

import type { LeaseSource } from "../../../../../src/database/protocol/leases/lease-source.js";
import type { TestReplica } from "../../../../../src/testing/cluster/test-replica.js";

export function testLeases(sources: Iterable<LeaseSource>): Record<string, LeaseSource> {
  return Object.fromEntries(Array.from(sources, (source) => [source.table, source]));
}

export function sourceOf(replica: TestReplica, table: string): LeaseSource {
  return Object(replica).leases[table];
}
