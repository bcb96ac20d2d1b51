// Chooses the remedy for groups in which too few voters can reach each other, because nodes are silent or have moved.

import { sortedIds } from "../../raft/core/types.js";
import { type Remedy, remedy } from "../../raft/remedies/remedy.js";
import { countVoters, type Voters } from "./majority.js";

export interface Presence {
  /** All nodes that do not respond. `recover` must be told about each, even if the affected groups do not name it. */
  readonly silent: readonly bigint[];
  readonly running: readonly bigint[];
  /** The members that do not respond here, but that the cluster may reach. */
  readonly hidden?: readonly bigint[];
  /** True if the leader is one of them. Only it knows which of the others run. */
  readonly isLeaderHidden?: boolean;
  /** The new addresses of running nodes that their peers look for elsewhere. */
  readonly moved: ReadonlyMap<bigint, string>;
  /** True if the nodes run with `addresses`. */
  readonly usesAddresses?: boolean;
  /** The other node that responds at a member's address, by the member's id. */
  readonly occupants?: ReadonlyMap<bigint, bigint>;
  /** The running members that have not received any state yet. */
  readonly empty?: readonly bigint[];
  readonly learners?: readonly bigint[];
}

/** Whether a majority of the voters runs where the others expect it. Without one, no membership can be changed. */
export function isMajorityInPlace(voters: Voters, { running, moved }: Presence): boolean {
  const inPlace = running.filter((id) => !moved.has(id));
  return countVoters(voters, inPlace).spare >= 0;
}

export function remedyForMajority(presence: Presence): Remedy {
  const { silent, running, moved, usesAddresses, hidden = [] } = presence;
  if (hidden.length > 0) return remedy("reachMembers");
  const members = [...moved].map(([id, address]) => `${id}=${address}`).join();
  if (silent.length === 0) return remedy("allMoved", sortedIds(running), members);
  if (usesAddresses) return remedyWithAddresses(presence, members);
  return remedy("lostQuorum", sortedIds(silent), sortedIds(running), members);
}

/** During a replacement, the former member and its empty successor are both members, at one address. */
function remedyWithAddresses(
  { silent, running, occupants, empty = [], learners = [] }: Presence,
  members: string,
): Remedy {
  const survivors = sortedIds(running.filter((id) => !empty.includes(id)));
  const lost = sortedIds([...silent, ...empty]);
  const silentVoters = silent.filter((id) => !learners.includes(id));
  return remedy("lostListedQuorum", lost, survivors, members, {
    awaited: sortedIds(silentVoters.length > 0 ? silentVoters : silent),
    // Emptying the folder at any other address would lose a survivor.
    rejoining: lost.filter((id) => !survivors.some((survivor) => survivor === occupants?.get(id))),
  });
}
