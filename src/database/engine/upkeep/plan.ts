// Decides which upkeep is due. It depends only on the catalog, the membership and this node's release.

import { isDeepStrictEqual } from "node:util";
import type { DatabaseSchema } from "../../machine.js";
import {
  type Catalog,
  type Declaration,
  findBackfill,
  findIndex,
  type IndexSpec,
  isSameIndex,
  isUnique,
  type StoredIndex,
} from "../catalog.js";
import { gaplessSpecsOf, specsOf } from "../indexes/declared-indexes.js";
import type { UpkeepCommand } from "./commands.js";

export interface Situation {
  readonly catalog: Catalog;
  readonly schema: DatabaseSchema;
  /** The ID of this node, and those of all voters and learners. */
  readonly member: string;
  readonly members: readonly string[];
  readonly isLeader: boolean;
  readonly allowsIndexOptions: boolean;
}

export function nextUpkeep(situation: Situation): UpkeepCommand | undefined {
  const { catalog, schema, member, members } = situation;
  if (!members.includes(member)) return undefined;
  const own = declarationOf(member, schema);
  if (!isDeepStrictEqual(own, declarationIn(catalog, member))) return { name: "(declare)", input: own };
  if (!situation.isLeader) return undefined;
  // Indexes come first, because callers may be waiting for them.
  if (
    dueIndex(catalog.indexes) !== undefined ||
    catalog.indexes.some((index) => needsGapSearch(catalog, index)) ||
    catalog.declarations.some((each) => each.gapless === undefined && !members.includes(each.member)) ||
    catalog.indexes.some((index) => index.state !== "removing" && !isDeclared(catalog, members, index)) ||
    (situation.allowsIndexOptions && missingIndexes(catalog, members).length > 0)
  )
    return { name: "(index)", input: { members } };
  const backfill = own.backfills.find((name) => findBackfill(catalog, name)?.isComplete !== true);
  if (backfill === undefined || membersWithout(catalog, members, backfill).length > 0) return undefined;
  return { name: "(backfill)", input: { backfill } };
}

/** Returns the index that the next batch works on. Calls may be waiting for an ordered index, but never for claims. */
export function dueIndex(indexes: readonly StoredIndex[]): StoredIndex | undefined {
  const building = indexes.filter(({ state, conflict }) => state === "building" && conflict === undefined);
  return (
    building.find((index) => !isUnique(index)) ??
    indexes.find(({ state, gaps }) => state === "ready" && gaps?.cursor !== undefined) ??
    building[0] ??
    indexes.find(({ state }) => state === "removing")
  );
}

/** Whether a member relies on the records of an index's gaps, and every leader would keep them. */
export function wantsGaps({ declarations }: Catalog, spec: IndexSpec): boolean {
  return (
    declarations.every(({ gapless }) => gapless !== undefined) &&
    declarations.some(({ gapless = [] }) => gapless.some((each) => isSameIndex(each, spec)))
  );
}

export function needsGapSearch(catalog: Catalog, index: StoredIndex): boolean {
  return index.state === "ready" && index.gaps === undefined && wantsGaps(catalog, index);
}

/** Returns the indexes that were declared before their format was enabled, and have not been created since. */
export function missingIndexes(catalog: Catalog, members: readonly string[]): IndexSpec[] {
  return members
    .flatMap((member) => declarationIn(catalog, member).indexes)
    .filter((spec) => findIndex(catalog, spec) === undefined)
    .filter((spec, at, all) => all.findIndex((other) => isSameIndex(other, spec)) === at);
}

export function isDeclared(catalog: Catalog, members: readonly string[], index: StoredIndex): boolean {
  return members.some((member) =>
    declarationIn(catalog, member).indexes.some((spec) => isSameIndex(spec, index)),
  );
}

/** Returns the members whose releases do not declare a backfill. */
export function membersWithout(catalog: Catalog, members: readonly string[], backfill: string): string[] {
  return members.filter((member) => !declarationIn(catalog, member).backfills.includes(backfill));
}

function declarationIn({ declarations }: Catalog, member: string): Declaration {
  return (
    declarations.find((declaration) => declaration.member === member) ?? {
      member,
      indexes: [],
      gapless: [],
      backfills: [],
    }
  );
}

function declarationOf(member: string, schema: DatabaseSchema): Declaration {
  return {
    member,
    indexes: specsOf(schema),
    gapless: gaplessSpecsOf(schema),
    backfills: [...schema.backfills.keys()],
  };
}
