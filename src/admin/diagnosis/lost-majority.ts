// Chooses the remedy for groups in which too few voters can reach each other, because nodes are silent or have moved.

import { sortedIds } from "../../raft/core/types.js";
import { type Remedy, remedy } from "../../raft/remedies/remedy.js";

export interface Presence {
  /** All nodes that do not respond. `recover` must be told about each, even if the affected groups do not name it. */
  readonly silent: readonly bigint[];
  readonly running: readonly bigint[];
  /** The new addresses of running nodes that their peers look for elsewhere. */
  readonly moved: ReadonlyMap<bigint, string>;
  /** True if the nodes run with `addresses`. */
  readonly usesAddresses?: boolean;
}

/** Whether a majority of the voters runs where the others expect it. Without one, no membership can be changed. */
export function isMajorityInPlace(voters: readonly bigint[], { running, moved }: Presence): boolean {
  return voters.filter((id) => running.includes(id) && !moved.has(id)).length > voters.length / 2;
}

export function remedyForMajority({ silent, running, moved, usesAddresses }: Presence): Remedy {
  const members = [...moved].map(([id, address]) => `${id}=${address}`).join();
  return silent.length === 0
    ? remedy("allMoved", sortedIds(running), members)
    : remedy(
        usesAddresses ? "lostListedQuorum" : "lostQuorum",
        sortedIds(silent),
        sortedIds(running),
        members,
      );
}
