// A reference model of etcd's rules for users and roles, built from plain sets.

import type { AuthCommand, KvAuth } from "../../../src/gen/records/store_pb.js";

type Change = AuthCommand["change"];

const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString("hex");
const sorted = <T>(entries: Iterable<readonly [string, T]>) =>
  [...entries].sort(([a], [b]) => (a < b ? -1 : 1));

export class PlainUsers {
  /** The roles of each user, by user name. */
  readonly #users = new Map<string, Set<string>>();
  /** The permission type of each range, by role name. */
  readonly #roles = new Map<string, Map<string, number>>();
  #enabled = false;

  view() {
    return {
      enabled: this.#enabled,
      users: sorted([...this.#users].map(([name, roles]) => [name, [...roles].sort()] as const)),
      roles: sorted([...this.#roles].map(([name, permissions]) => [name, sorted(permissions)] as const)),
    };
  }

  /** Returns the users whose logins end if the change is applied. */
  endedBy({ case: kind, value }: Change): readonly string[] {
    if (kind === "disable") return [...this.#users.keys()];
    return kind === "userDelete" || kind === "userChangePassword" ? [value.name] : [];
  }

  /** Returns whether the change is accepted. */
  apply({ case: kind, value }: Change): boolean {
    const [users, roles] = [this.#users, this.#roles];
    const isLockout = (name: string) => this.#enabled && name === "root";
    switch (kind) {
      case "enable":
        this.#enabled ||= users.get("root")?.has("root") === true;
        return this.#enabled;
      case "disable":
        this.#enabled = false;
        return true;
      case "userAdd":
        if (value.name === "" || users.has(value.name)) return false;
        users.set(value.name, new Set());
        return true;
      case "userDelete":
        return !isLockout(value.name) && users.delete(value.name);
      case "userChangePassword":
        return users.has(value.name);
      case "userGrantRole":
        if (value.role !== "root" && !roles.has(value.role)) return false;
        return users.get(value.user)?.add(value.role) !== undefined;
      case "userRevokeRole":
        if (isLockout(value.name) && value.role === "root") return false;
        return users.get(value.name)?.delete(value.role) === true;
      case "roleAdd":
        if (value.name === "" || roles.has(value.name)) return false;
        roles.set(value.name, new Map());
        return true;
      case "roleDelete":
        if (isLockout(value.role) || !roles.delete(value.role)) return false;
        for (const granted of users.values()) granted.delete(value.role);
        return true;
      case "roleGrantPermission": {
        const { perm, name } = value;
        if (perm === undefined || perm.key.length === 0) return false;
        const [from, to] = [hex(perm.key), hex(perm.rangeEnd)];
        if (to !== "" && to !== "00" && from >= to) return false;
        return roles.get(name)?.set(`${from} ${to}`, perm.permType) !== undefined;
      }
      case "roleRevokePermission":
        return roles.get(value.role)?.delete(`${hex(value.key)} ${hex(value.rangeEnd)}`) === true;
      case "addLoginKey":
        return true;
      case undefined:
        return false;
    }
  }
}

/** Converts the store's state to the shape of `PlainUsers.view`. */
export function viewOf({ enabled, users, roles }: KvAuth): ReturnType<PlainUsers["view"]> {
  return {
    enabled,
    users: users.map(({ name, roles: granted }) => [name, granted]),
    roles: roles.map(({ name, permissions }) => [
      name,
      sorted(
        permissions.map(
          ({ key, rangeEnd, permType }) => [`${hex(key)} ${hex(rangeEnd)}`, Number(permType)] as const,
        ),
      ),
    ]),
  };
}
