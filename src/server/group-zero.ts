// What group 0 means. It is the only group of `embedRaftNode`, and a process with many groups may have it beside its others.

import type { GroupId } from "../raft/core/types.js";

export const GROUP_ZERO: GroupId = 0n;

/** How a process treats a group. It is the same for all groups but group 0. */
export interface GroupRole {
  /** Its snapshots and state lie in the data folder itself. Otherwise, it gets a folder in `groups` once it has a file. */
  readonly usesDataFolder: boolean;
  /**
   * Its replica lasts as long as the data folder. So it is never deleted, and no split, restore, invitation or request of another
   * process can put a new replica in its place.
   */
  readonly isPermanent: boolean;
  /** It receives the calls that name no group. */
  readonly isDefault: boolean;
  /**
   * Its members are the nodes of the cluster. It forms when they start, its term and membership are part of a folder's identity, and
   * a node that it has removed is refused. A joining process has this group already, so it can be asked for its command formats.
   */
  readonly definesCluster: boolean;
  /**
   * There may be thousands like it, so it sleeps when it is idle, takes turns for work that all need at once, spreads its leaders,
   * and logs little. One group that is awake costs little.
   */
  readonly isOneOfMany: boolean;
}

const OF_GROUP_ZERO: GroupRole = {
  usesDataFolder: true,
  isPermanent: true,
  isDefault: true,
  definesCluster: true,
  isOneOfMany: false,
};

const OF_OTHER_GROUPS: GroupRole = {
  usesDataFolder: false,
  isPermanent: false,
  isDefault: false,
  definesCluster: false,
  isOneOfMany: true,
};

export function roleOf(id: GroupId): GroupRole {
  return id === GROUP_ZERO ? OF_GROUP_ZERO : OF_OTHER_GROUPS;
}
