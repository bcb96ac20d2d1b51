// etcd's alarms. The leader records in the store which members are short of disk space, so every member lists the same alarms.

import type { NodeId } from "../../raft/core/types.js";
import { isMember } from "../../raft/runtime/membership/membership.js";
import type { EtcdParts } from "./etcd-parts.js";

/** Returns the members that have the alarm NOSPACE. This node knows its own state even if there is no leader. */
export function membersWithoutSpace({
  node,
  machine,
}: Pick<EtcdParts, "node" | "machine">): readonly NodeId[] {
  const others = machine.members.records
    .filter(({ id, isSpaceShort }) => isSpaceShort && id !== node.id && isMember(node.membership, id))
    .map(({ id }) => id);
  const all = node.status().space === "ok" ? others : [node.id, ...others];
  return all.sort((a, b) => (a < b ? -1 : 1));
}
