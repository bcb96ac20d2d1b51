// Upkeep is a database's own work: maintaining its indexes and other records, and running its backfills. It is sent as commands,
// like the user's, so each batch takes effect exactly once, and waits in the leader's queue with them.

import type { Term } from "../../../raft/core/types.js";
import type { Declaration, LeaseTtls } from "../catalog.js";

export type UpkeepCommand =
  /** Records what a member's release declares, and creates its new indexes. */
  | { readonly name: "(declare)"; readonly input: Declaration }
  /** Creates the missing indexes, gives up those that no member declares, and builds or removes a part of one index. */
  | { readonly name: "(index)"; readonly input: { readonly members: readonly string[] } }
  /** Visits the next rows of a backfill. */
  | { readonly name: "(backfill)"; readonly input: { readonly backfill: string } }
  /** Removes expired receipts. */
  | { readonly name: "(receipts)"; readonly input: Readonly<Record<string, never>> }
  /** Records the TTLs on which holders may rely, unless a later leader gets the command. */
  | { readonly name: "(ttls)"; readonly input: { readonly ttls: LeaseTtls; readonly term: Term } };

const NAMES: readonly UpkeepCommand["name"][] = [
  "(declare)",
  "(index)",
  "(backfill)",
  "(receipts)",
  "(ttls)",
];

export function isUpkeep(name: string): name is UpkeepCommand["name"] {
  return NAMES.some((each) => each === name);
}
