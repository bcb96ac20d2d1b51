// What a release declares about its database, apart from commands and queries.

import type { CommandContext } from "../definition.js";
import type { IndexFields } from "../tables/table-definition.js";

export interface CompiledBackfill {
  readonly table: string;
  readonly apply: (tables: unknown, row: unknown, context: Pick<CommandContext, "now" | "index">) => unknown;
}

export interface DatabaseSchema {
  /** The indexes of each table. */
  readonly tables: ReadonlyMap<string, IndexFields>;
  /** They run in this order. */
  readonly backfills: ReadonlyMap<string, CompiledBackfill>;
}
