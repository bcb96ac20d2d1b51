// The catalog is one record of a database. It has the indexes and backfills, their progress, and what each member's release
// declares. It is replicated like a row, so any leader can maintain an index and continue the work of its predecessor.

import { RecordKind } from "../records.js";

/** An index is identified by its table, fields and options. A release may change its name. */
export interface IndexSpec {
  readonly table: string;
  readonly fields: readonly string[];
  readonly nulls?: "first";
  /** Set if the records are the claims of a unique index. It is that index's name, for a leader whose release does not declare it. */
  readonly unique?: string;
}

/** The records that a pass over a table or an index has yet to visit. */
export interface Cursor {
  readonly start: string;
  readonly end: string;
  /** The number of records that the pass has visited. */
  readonly rows: number;
}

export interface StoredIndex extends IndexSpec {
  /** The ID is part of the keys of the index's records. The ID of a removed index is not reused. */
  readonly id: number;
  readonly state: "building" | "ready" | "removing";
  readonly cursor: Cursor;
  /** The record keys of two rows with equal values. The build of a unique index is paused until the values of one change. */
  readonly conflict?: readonly [string, string] | undefined;
  /** Set if the index keeps records of the rows that it cannot hold. See `index-gaps.ts`. */
  readonly gaps?: GapSearch | undefined;
}

export interface GapSearch {
  /** The rows that the search has yet to visit. It is absent once the search is complete, or while the build does its work. */
  readonly cursor?: Cursor | undefined;
  /** Whether the index has ever had a record of a gap. Reads look for one only then. */
  readonly hasFound: boolean;
}

export interface StoredBackfill {
  readonly name: string;
  readonly table: string;
  readonly isComplete: boolean;
  readonly cursor: Cursor;
  /** Set if `apply` threw in the last batch. The backfill is paused in front of that row. */
  readonly failure?: { readonly row: string; readonly error: string } | undefined;
}

/** What the release of one member declares. */
export interface Declaration {
  readonly member: string;
  readonly indexes: readonly IndexSpec[];
  /** The indexes whose ranges must not miss a row. Version 0.14.0 lacks this field, and keeps no records of gaps as a leader. */
  readonly gapless?: readonly IndexSpec[];
  readonly backfills: readonly string[];
}

/** Maps tables of leases to a TTL in milliseconds. */
export type LeaseTtls = Readonly<Record<string, number>>;

export interface Catalog {
  /** A member that declares nothing has no entry. */
  readonly declarations: readonly Declaration[];
  readonly indexes: readonly StoredIndex[];
  readonly backfills: readonly StoredBackfill[];
  readonly nextIndexId: number;
  /** The longest option `ttlMs` on which a holder may rely. */
  readonly leaseTtls?: LeaseTtls;
}

export const EMPTY_CATALOG: Catalog = { declarations: [], indexes: [], backfills: [], nextIndexId: 1 };

/** Reads the catalog, and parses it only when it has changed. */
export class CatalogReader {
  #text: string | undefined;
  #catalog = EMPTY_CATALOG;

  constructor(private readonly records: { get(key: string): string | undefined }) {}

  read(): Catalog {
    const text = this.records.get(RecordKind.catalog);
    if (text !== this.#text) {
      this.#catalog = text === undefined ? EMPTY_CATALOG : JSON.parse(text);
      this.#text = text;
    }
    return this.#catalog;
  }
}

export function isUnique({ unique }: IndexSpec): boolean {
  return unique !== undefined;
}

/** Whether the index needs the format with `indexOptions`. */
export function hasOptions(spec: IndexSpec): boolean {
  return isUnique(spec) || spec.nulls !== undefined;
}

/** Names an index for operators. */
export function labelOf(spec: IndexSpec): string {
  const option = isUnique(spec) ? " unique" : spec.nulls === "first" ? " nulls first" : "";
  return `${spec.table}(${spec.fields.join(", ")})${option}`;
}

export function isSameIndex(a: IndexSpec, b: IndexSpec): boolean {
  return hasSameFields(a, b) && a.nulls === b.nulls && isUnique(a) === isUnique(b);
}

export function hasSameFields(a: IndexSpec, b: IndexSpec): boolean {
  return (
    a.table === b.table &&
    a.fields.length === b.fields.length &&
    a.fields.every((field, at) => field === b.fields[at])
  );
}

/** Returns the index, unless it does not exist or is being removed. */
export function findIndex({ indexes }: Catalog, spec: IndexSpec): StoredIndex | undefined {
  return indexes.find((index) => index.state !== "removing" && isSameIndex(index, spec));
}

export function findBackfill({ backfills }: Catalog, name: string): StoredBackfill | undefined {
  return backfills.find((backfill) => backfill.name === name);
}

export function isAhead({ start, end }: Cursor, key: string): boolean {
  return key >= start && key < end;
}

/** Whether a build or a backfill has yet to visit a key. */
export function isAheadOfUpkeep({ indexes, backfills }: Catalog, key: string): boolean {
  const hasYetToVisit = ({ cursor }: StoredIndex | StoredBackfill): boolean => isAhead(cursor, key);
  return (
    indexes.some((index) => index.conflict === undefined && hasYetToVisit(index)) ||
    backfills.some(hasYetToVisit)
  );
}

export function visitedRows({ indexes, backfills }: Catalog): number {
  const passes = [...indexes, ...indexes.flatMap(({ gaps }) => gaps ?? []), ...backfills];
  return passes.reduce((sum, { cursor }) => sum + (cursor?.rows ?? 0), 0);
}
