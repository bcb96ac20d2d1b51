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

/** Maps each command to its name in the log. Version 0.13.0 would show a name that it does not know in its change feed. */
const LOGGED_NAMES: Readonly<Record<UpkeepCommand["name"], string>> = {
  "(declare)": "(declare)",
  "(index)": "(index)",
  "(backfill)": "(backfill)",
  "(receipts)": "(index)",
  "(ttls)": "(index)",
};

export function isUpkeep(name: string): name is UpkeepCommand["name"] {
  return Object.hasOwn(LOGGED_NAMES, name);
}

export function loggedName(name: string): string {
  return isUpkeep(name) ? LOGGED_NAMES[name] : name;
}
