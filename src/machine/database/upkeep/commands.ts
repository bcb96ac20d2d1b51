// Upkeep is a database's own work: maintaining its indexes and running its backfills. It is sent as commands, like the user's,
// so each batch takes effect exactly once, and waits in the leader's queue with them.

import type { Declaration } from "../catalog.js";

export type UpkeepCommand =
  /** Records what a member's release declares, and creates its new indexes. */
  | { readonly name: "(declare)"; readonly input: Declaration }
  /** Creates the missing indexes, gives up those that no member declares, and builds or removes a part of one index. */
  | { readonly name: "(index)"; readonly input: { readonly members: readonly string[] } }
  /** Visits the next rows of a backfill. */
  | { readonly name: "(backfill)"; readonly input: { readonly backfill: string } };

export function isUpkeep(name: string): name is UpkeepCommand["name"] {
  return name === "(declare)" || name === "(index)" || name === "(backfill)";
}
