// Users, roles and their key permissions, with etcd's rules and error messages. They are replicated state, and change only
// through commands. They are stored as one small record in the store's description, and so are part of every snapshot and backup.

import { clone, create, fromBinary, toBinary } from "@bufbuild/protobuf";
import type { Permission } from "../../../gen/etcd/auth_pb.js";
import {
  type AuthCommand,
  type KvAuth as AuthState,
  KvAuthSchema,
  type KvRole,
  KvRoleSchema,
  type KvUser,
  KvUserSchema,
} from "../../../gen/records/store_pb.js";
import { assertNever } from "../../../raft/core/errors.js";
import { NO_BYTES } from "../../../raft/core/messages.js";
import type { Cancel } from "../../../util/clock.js";
import { LOGIN_KEYS_BYTES, MAX_AUTH_BYTES, MAX_AUTH_NAME_BYTES, MAX_LOGIN_KEYS } from "../kv-limits.js";

export const ROOT = "root";

/** The error messages for rejected changes. etcd's clients compare these strings. */
export const AUTH_PROBLEMS = {
  noRootUser: "etcdserver: root user does not exist",
  noRootRole: "etcdserver: root user does not have root role",
  userEmpty: "etcdserver: user name is empty",
  userExists: "etcdserver: user name already exists",
  userNotFound: "etcdserver: user name not found",
  roleEmpty: "etcdserver: role name is empty",
  roleExists: "etcdserver: role name already exists",
  roleNotFound: "etcdserver: role name not found",
  roleNotGranted: "etcdserver: role is not granted to the user",
  permissionNotGiven: "etcdserver: permission not given",
  permissionNotGranted: "etcdserver: permission is not granted to the role",
  /** Also used for changes that would lock all users out. */
  invalid: "etcdserver: invalid auth management",
  nameTooLong: `a name has more than ${MAX_AUTH_NAME_BYTES} bytes: choose a shorter one`,
  tooMuch: `users and roles have more than ${MAX_AUTH_BYTES / 1024} KiB together: delete some, or give several users one role`,
} as const;

type Problem = (typeof AUTH_PROBLEMS)[keyof typeof AUTH_PROBLEMS];

export class KvAuth {
  #state = create(KvAuthSchema);
  #encoded: Uint8Array = NO_BYTES;
  readonly #listeners = new Set<() => void>();

  /** The current state. Callers must not modify it. */
  get state(): AuthState {
    return this.#state;
  }

  /** The state as the store saves it. Empty if it has never been changed. */
  get encoded(): Uint8Array {
    return this.#encoded;
  }

  user(name: string): KvUser | undefined {
    return this.#state.users.find((user) => user.name === name);
  }

  load(encoded: Uint8Array): void {
    this.#adopt(fromBinary(KvAuthSchema, encoded), encoded);
  }

  /** Applies a change atomically. Returns the error message if it is rejected. */
  apply(command: AuthCommand): Problem | undefined {
    const next = clone(KvAuthSchema, this.#state);
    // A login key does not affect other users, so it keeps the revision.
    if (command.change.case !== "addLoginKey") next.revision += 1n;
    const problem = change(next, command);
    if (problem !== undefined) return problem;
    const encoded = toBinary(KvAuthSchema, next);
    if (encoded.length > MAX_AUTH_BYTES) return AUTH_PROBLEMS.tooMuch;
    this.#adopt(next, encoded);
    return undefined;
  }

  /**
   * Checks, before the leader proposes a change, that it leaves space for login keys. Otherwise no user could log in, not even to
   * delete a user. All other errors are detected when the change is applied.
   */
  spaceProblem(requested: AuthCommand["change"]): Problem | undefined {
    const next = { ...clone(KvAuthSchema, this.#state), loginKeys: [] };
    if (requested.case === "userChangePassword") {
      // Exclude the growth of `since`, whose encoding may get longer: replacing a password must always be possible.
      for (const user of next.users) if (user.name === requested.value.name) user.since = next.revision;
    }
    const before = toBinary(KvAuthSchema, next).length;
    if (change(next, { change: requested }) !== undefined) return undefined;
    const after = toBinary(KvAuthSchema, next).length;
    return after > before && after > MAX_AUTH_BYTES - LOGIN_KEYS_BYTES ? AUTH_PROBLEMS.tooMuch : undefined;
  }

  /** Calls `listener` synchronously on each change, before any client sees a later result. */
  onChange(listener: () => void): Cancel {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  #adopt(state: AuthState, encoded: Uint8Array): void {
    this.#state = state;
    this.#encoded = encoded;
    for (const listener of [...this.#listeners]) listener();
  }
}

/** Returns the same state without login keys, so that all users must log in again. */
export function withoutLogins(encoded: Uint8Array): Uint8Array {
  return toBinary(KvAuthSchema, { ...fromBinary(KvAuthSchema, encoded), loginKeys: [] });
}

function change(state: AuthState, { change: requested }: Pick<AuthCommand, "change">): Problem | undefined {
  const { enabled, revision: since } = state;
  switch (requested.case) {
    case "enable": {
      const root = state.users.find(({ name }) => name === ROOT);
      if (root === undefined) return AUTH_PROBLEMS.noRootUser;
      if (!root.roles.includes(ROOT)) return AUTH_PROBLEMS.noRootRole;
      state.enabled = true;
      return undefined;
    }
    case "disable":
      state.enabled = false;
      // Existing login tokens must not become valid again when authentication is re-enabled.
      state.loginKeys = [];
      return undefined;
    case "userAdd": {
      const { name, hashedPassword: passwordHash } = requested.value;
      if (name === "") return AUTH_PROBLEMS.userEmpty;
      if (state.users.some((user) => user.name === name)) return AUTH_PROBLEMS.userExists;
      return add(state.users, create(KvUserSchema, { name, passwordHash, since }));
    }
    case "userDelete": {
      const { name } = requested.value;
      if (enabled && name === ROOT) return AUTH_PROBLEMS.invalid;
      return remove(state.users, (user) => user.name === name, AUTH_PROBLEMS.userNotFound);
    }
    case "userChangePassword":
      return withUser(state, requested.value.name, (user) => {
        user.passwordHash = requested.value.hashedPassword;
        user.since = since;
        return undefined;
      });
    case "userGrantRole":
      return withUser(state, requested.value.user, (user) => {
        const { role } = requested.value;
        if (role !== ROOT && !state.roles.some(({ name }) => name === role))
          return AUTH_PROBLEMS.roleNotFound;
        if (!user.roles.includes(role)) user.roles = [...user.roles, role].sort();
        return undefined;
      });
    case "userRevokeRole": {
      const { name, role } = requested.value;
      if (enabled && name === ROOT && role === ROOT) return AUTH_PROBLEMS.invalid;
      return withUser(state, name, (user) =>
        remove(user.roles, (granted) => granted === role, AUTH_PROBLEMS.roleNotGranted),
      );
    }
    case "roleAdd": {
      const { name } = requested.value;
      if (name === "") return AUTH_PROBLEMS.roleEmpty;
      if (state.roles.some((role) => role.name === name)) return AUTH_PROBLEMS.roleExists;
      return add(state.roles, create(KvRoleSchema, { name }));
    }
    case "roleDelete": {
      const { role: name } = requested.value;
      if (enabled && name === ROOT) return AUTH_PROBLEMS.invalid;
      for (const user of state.users) user.roles = user.roles.filter((granted) => granted !== name);
      return remove(state.roles, (role) => role.name === name, AUTH_PROBLEMS.roleNotFound);
    }
    case "roleGrantPermission": {
      const { name, perm } = requested.value;
      if (perm === undefined) return AUTH_PROBLEMS.permissionNotGiven;
      if (!isRange(perm)) return AUTH_PROBLEMS.invalid;
      return withRole(state, name, (role) => {
        const others = role.permissions.filter((granted) => !isSameRange(granted, perm));
        role.permissions = [...others, perm].sort((a, b) => Buffer.compare(a.key, b.key));
        return undefined;
      });
    }
    case "roleRevokePermission": {
      const { role: name, key, rangeEnd } = requested.value;
      return withRole(state, name, ({ permissions }) =>
        remove(
          permissions,
          (granted) => isSameRange(granted, { key, rangeEnd }),
          AUTH_PROBLEMS.permissionNotGranted,
        ),
      );
    }
    case "addLoginKey": {
      const newest = requested.value;
      const others = state.loginKeys.filter(({ endsAtMs }) => endsAtMs > newest.beginsAtMs);
      state.loginKeys = [...others, newest].slice(-MAX_LOGIN_KEYS);
      return undefined;
    }
    case undefined:
      return AUTH_PROBLEMS.invalid;
    default:
      return assertNever(requested);
  }
}

function withUser(
  { users }: AuthState,
  name: string,
  run: (user: KvUser) => Problem | undefined,
): Problem | undefined {
  const user = users.find((known) => known.name === name);
  return user === undefined ? AUTH_PROBLEMS.userNotFound : run(user);
}

function withRole(
  { roles }: AuthState,
  name: string,
  run: (role: KvRole) => Problem | undefined,
): Problem | undefined {
  const role = roles.find((known) => known.name === name);
  return role === undefined ? AUTH_PROBLEMS.roleNotFound : run(role);
}

function add<T extends { readonly name: string }>(list: T[], item: T): Problem | undefined {
  if (Buffer.byteLength(item.name) > MAX_AUTH_NAME_BYTES) return AUTH_PROBLEMS.nameTooLong;
  list.push(item);
  list.sort((a, b) => (a.name < b.name ? -1 : 1));
  return undefined;
}

function remove<T>(list: T[], matches: (item: T) => boolean, missing: Problem): Problem | undefined {
  const at = list.findIndex(matches);
  if (at < 0) return missing;
  list.splice(at, 1);
  return undefined;
}

type Range = Pick<Permission, "key" | "rangeEnd">;

function isSameRange(one: Range, other: Range): boolean {
  return Buffer.compare(one.key, other.key) === 0 && Buffer.compare(one.rangeEnd, other.rangeEnd) === 0;
}

function isRange({ key, rangeEnd }: Range): boolean {
  if (key.length === 0) return false;
  const isOpen = rangeEnd.length === 1 && rangeEnd[0] === 0;
  return rangeEnd.length === 0 || isOpen || Buffer.compare(key, rangeEnd) < 0;
}
