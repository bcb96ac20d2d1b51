// Decides which upkeep is due. It depends only on the catalog, the membership and this node's release.

import { isDeepStrictEqual } from "node:util";
import type { DatabaseSchema } from "../../machine.js";
import { type Catalog, type Declaration, findBackfill, isSameIndex, type StoredIndex } from "../catalog.js";
import type { UpkeepCommand } from "./commands.js";

export interface Situation {
  readonly catalog: Catalog;
  readonly schema: DatabaseSchema;
  /** The ID of this node, and those of all voters and learners. */
  readonly member: string;
  readonly members: readonly string[];
  readonly isLeader: boolean;
}

export function nextUpkeep(situation: Situation): UpkeepCommand | undefined {
  const { catalog, schema, member, members } = situation;
  if (!members.includes(member)) return undefined;
  const own = declarationOf(member, schema);
  if (!isDeepStrictEqual(own, declarationIn(catalog, member))) return { name: "(declare)", input: own };
  if (!situation.isLeader) return undefined;
  // Indexes come first, because callers may be waiting for them.
  if (catalog.indexes.some((index) => index.state !== "ready" || !isDeclared(catalog, members, index)))
    return { name: "(index)", input: { members } };
  const backfill = own.backfills.find((name) => findBackfill(catalog, name)?.isComplete !== true);
  if (backfill === undefined || membersWithout(catalog, members, backfill).length > 0) return undefined;
  return { name: "(backfill)", input: { backfill } };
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
      backfills: [],
    }
  );
}

function declarationOf(member: string, { tables, backfills }: DatabaseSchema): Declaration {
  const indexes = [...tables].flatMap(([table, byName]) =>
    Object.values(byName).map((fields) => ({ table, fields })),
  );
  return { member, indexes, backfills: [...backfills.keys()] };
}
