// Keeps the longest `leases.NAME.ttlMs` on which a holder may rely in the catalog. A leader whose release has a lower option thus
// knows what an earlier leader may have granted, and grants that once more.

import { isDeepStrictEqual } from "node:util";
import type { LeaseTtls } from "../engine/catalog.js";
import type { Database } from "../engine/database.js";

/** Returns the options of this node's release. */
export function ownTtls({ schema }: Database): LeaseTtls {
  const tables = [...(schema.leases?.values() ?? [])];
  return Object.fromEntries(
    tables.flatMap(({ table, ttlMs }) => (ttlMs === undefined ? [] : [[table, ttlMs]])),
  );
}

/** Returns the recorded TTLs that exceed the options of this node's release. */
export function longerTtls(database: Database): LeaseTtls {
  const recorded = Object.entries(database.catalog.leaseTtls ?? {});
  return Object.fromEntries(
    recorded.filter(([table, ttlMs]) => ttlMs > (database.schema.leases?.get(table)?.ttlMs ?? 0)),
  );
}

export function isRecorded({ catalog }: Database, ttls: LeaseTtls): boolean {
  return isDeepStrictEqual(catalog.leaseTtls ?? {}, ttls);
}
