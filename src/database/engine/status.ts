// Describes the indexes and backfills of a database for operators.

import { rowName } from "../tables/key-text.js";
import { type Catalog, findBackfill, labelOf, type StoredIndex } from "./catalog.js";
import type { Database } from "./database.js";
import { membersWithout, missingIndexes } from "./upkeep/plan.js";

export interface BackfillStatus {
  readonly name: string;
  /** It is `waiting` until every member declares it, and until the indexes and the earlier backfills are complete. */
  readonly state: "waiting" | "running" | "paused" | "complete";
  readonly rows: number;
  /** The IDs of the members whose releases do not declare it. */
  readonly waitingFor: readonly string[];
  readonly failure: { readonly table: string; readonly row: string; readonly error: string } | undefined;
}

export interface IndexStatus extends Pick<BackfillStatus, "name" | "rows" | "failure"> {
  /** It is `waiting` until its format is enabled, and `paused` while two rows keep it from being unique. */
  readonly state: StoredIndex["state"] | "waiting" | "paused";
}

export function indexStatuses(
  { catalog, allowsIndexOptions }: Pick<Database, "catalog" | "allowsIndexOptions">,
  members: readonly string[],
): IndexStatus[] {
  const stored = catalog.indexes.map((index): IndexStatus => {
    const { table, state, cursor, conflict } = index;
    const failure = conflict && {
      table,
      row: rowName(table, conflict[1]),
      error: `it has the same values as row ${rowName(table, conflict[0])}`,
    };
    const search = state === "ready" ? index.gaps?.cursor : undefined;
    if (search !== undefined) return { name: labelOf(index), state: "building", rows: search.rows, failure };
    return { name: labelOf(index), state: failure ? "paused" : state, rows: cursor.rows, failure };
  });
  const state = allowsIndexOptions ? "building" : "waiting";
  const missing = missingIndexes(catalog, members).map(
    (spec): IndexStatus => ({ name: labelOf(spec), state, rows: 0, failure: undefined }),
  );
  return [...stored, ...missing];
}

/** Lists the backfills that a member declares, and those that have begun and not ended. */
export function backfillStatuses(catalog: Catalog, members: readonly string[]): BackfillStatus[] {
  const declarations = catalog.declarations.filter(({ member }) => members.includes(member));
  const declared = new Set(declarations.flatMap(({ backfills }) => backfills));
  const unfinished = catalog.backfills.flatMap(({ name, isComplete }) => (isComplete ? [] : name));
  return [...new Set([...declared, ...unfinished])].map((name): BackfillStatus => {
    const stored = findBackfill(catalog, name);
    const rows = stored?.cursor.rows ?? 0;
    if (stored?.isComplete === true)
      return { name, state: "complete", rows, waitingFor: [], failure: undefined };
    const waitingFor = membersWithout(catalog, members, name);
    // No leader retries the row of a backfill that nobody declares.
    const failure = declared.has(name)
      ? stored?.failure && { table: stored.table, ...stored.failure }
      : undefined;
    const isWaiting = stored === undefined || waitingFor.length > 0;
    return { name, state: failure ? "paused" : isWaiting ? "waiting" : "running", rows, waitingFor, failure };
  });
}
