// Computes the keys that a user's roles allow it to read and write.

import { type Permission, Permission_Type } from "../../../gen/etcd/auth_pb.js";
import type { KvAuth as AuthState, KvUser } from "../../../gen/records/store_pb.js";
import type { KeySpan } from "../kv-key-range.js";
import { etcdSpan } from "./kv-etcd-range.js";

export interface UserPermissions {
  readonly granted: readonly Permission[];
  readonly readable: readonly KeySpan[];
  readonly writable: readonly KeySpan[];
}

/** Needs no invalidation, because every change to the auth state replaces all of its objects. */
const cache = new WeakMap<KvUser, UserPermissions>();

/** Ignores the role `root`, which needs no permissions. */
export function permissionsOf(user: KvUser, { roles }: AuthState): UserPermissions {
  const cached = cache.get(user);
  if (cached !== undefined) return cached;
  const granted = roles.filter((role) => user.roles.includes(role.name)).flatMap((role) => role.permissions);
  const spansWithout = (excluded: Permission_Type): KeySpan[] =>
    granted
      .filter(({ permType }) => permType !== excluded)
      .map(({ key, rangeEnd }) => etcdSpan(key, rangeEnd));
  const permissions = {
    granted,
    readable: spansWithout(Permission_Type.WRITE),
    writable: spansWithout(Permission_Type.READ),
  };
  cache.set(user, permissions);
  return permissions;
}
