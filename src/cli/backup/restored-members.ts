// Determines the members of the cluster that `snapshot restore` creates, from --advertise or from --id and --members.

import { newNodeId } from "../../server/process/address-list.js";
import { usage } from "../exit-status.js";

export interface RestoredMembers {
  readonly id: bigint;
  readonly members: ReadonlyMap<bigint, string>;
}

export interface MemberFlags extends Partial<RestoredMembers> {
  readonly advertise?: string;
}

/** With --advertise, the node gets a random id, as an empty folder would, and is the only member. @throws CommandError */
export function restoredMembers(
  { advertise, id, members }: MemberFlags,
  hasManyGroups: boolean,
): RestoredMembers {
  if (advertise !== undefined) {
    if (hasManyGroups) {
      const problem = "this is a backup of many groups, whose nodes cannot use `addresses`";
      throw usage(`${problem}: give --id and --members in place of --advertise`);
    }
    const newId = newNodeId();
    return { id: newId, members: new Map([[newId, advertise]]) };
  }
  if (id !== undefined && members !== undefined) return { id, members };
  const missing = id === undefined ? "--id <number>" : "--members <id=host:port,...>";
  throw usage(
    `required option '${missing}' not specified: give --id and --members, or --advertise for a node with \`addresses\``,
  );
}
