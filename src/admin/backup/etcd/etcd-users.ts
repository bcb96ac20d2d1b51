// Converts etcd's users and roles to those of the store.

import { isUtf8 } from "node:buffer";
import { create, toBinary } from "@bufbuild/protobuf";
import { StoredRoleSchema, type StoredUser, StoredUserSchema } from "../../../gen/etcd/backend_pb.js";
import { type KvAuth, KvAuthSchema, KvRoleSchema, KvUserSchema } from "../../../gen/records/store_pb.js";
import { LOGIN_KEYS_BYTES, MAX_AUTH_BYTES } from "../../../store/kv/kv-limits.js";
import { bcryptCost } from "../../../store/users/bcrypt.js";
import type { BoltFile } from "./bolt-file.js";
import { quoted, type Report } from "./findings.js";

/** Passwords are checked one at a time. At this cost, one check already takes seconds. */
const MAX_BCRYPT_COST = 15;
const MAX_BYTES = MAX_AUTH_BYTES - LOGIN_KEYS_BYTES;

/** @throws BackupError */
export function readUsers(file: BoltFile, report: Report): KvAuth {
  const revision = file.get("auth", "authRevision");
  const auth = create(KvAuthSchema, {
    enabled: file.get("auth", "authEnabled")?.[0] === 1,
    revision: (revision?.length === 8 && revision.readBigUInt64BE()) || 1n,
  });
  const nameOf = (bytes: Uint8Array): string => {
    if (!isUtf8(bytes))
      report.obstacles.add(`the name ${quoted(bytes)} is not UTF-8: delete this user or role`);
    return Buffer.from(bytes).toString();
  };
  // The limit is checked while reading too, so that a huge bucket is never held in memory.
  let readBytes = 0;
  for (const bucket of ["authUsers", "authRoles"]) {
    for (const entry of file.entries(bucket)) {
      readBytes += entry.value.length;
      if (readBytes > 2 * MAX_BYTES) break;
      if (bucket === "authUsers") {
        const user = file.decode(StoredUserSchema, entry);
        const name = nameOf(user.name);
        const roles = user.roles.map(nameOf).sort();
        const passwordHash = passwordOf(user, report);
        auth.users.push(create(KvUserSchema, { name, roles, passwordHash, since: auth.revision }));
      } else {
        const { name, permissions } = file.decode(StoredRoleSchema, entry);
        auth.roles.push(create(KvRoleSchema, { name: nameOf(name), permissions }));
      }
    }
  }
  for (const list of [auth.users, auth.roles]) list.sort((a, b) => (a.name < b.name ? -1 : 1));
  if (readBytes > 2 * MAX_BYTES || toBinary(KvAuthSchema, auth).length > MAX_BYTES) {
    report.obstacles.add(`users and roles take more than ${MAX_BYTES / 1024} KiB: delete some of them`);
  }
  if (auth.enabled) report.notes.add("login tokens are not carried over: clients log in again");
  return auth;
}

function passwordOf({ name, password, options }: StoredUser, { obstacles, notes }: Report): string {
  const hash = Buffer.from(password).toString("latin1");
  const cost = options?.noPassword === true ? undefined : bcryptCost(hash);
  if (cost === undefined) {
    notes.add(`user ${quoted(name)} has no password, so it needs a client certificate and --tls-cert-users`);
    return "";
  }
  if (cost > MAX_BCRYPT_COST) {
    obstacles.add(
      `the password of user ${quoted(name)} has bcrypt cost ${cost}: set it again with a cost of at most ${MAX_BCRYPT_COST}`,
    );
  }
  return hash;
}
