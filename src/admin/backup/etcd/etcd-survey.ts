// Checks a whole etcd snapshot, and finds out what the store will hold and what it cannot take over.

import { isUtf8 } from "node:buffer";
import { setImmediate as nextTurn } from "node:timers/promises";
import { create, toBinary } from "@bufbuild/protobuf";
import {
  type StoredLease,
  StoredLeaseSchema,
  StoredRoleSchema,
  type StoredUser,
  StoredUserSchema,
} from "../../../gen/etcd/backend_pb.js";
import { AlarmMemberSchema, AlarmType } from "../../../gen/etcd/rpc_pb.js";
import { type SnapshotInfo, SnapshotInfoSchema } from "../../../gen/raftnode/admin_pb.js";
import { type KvAuth, KvAuthSchema, KvRoleSchema, KvUserSchema } from "../../../gen/records/store_pb.js";
import { maxOf } from "../../../raft/core/types.js";
import { DEFAULT_HISTORY_LIMITS } from "../../../store/kv/history/kv-history.js";
import {
  DEFAULT_MAX_VALUE_BYTES,
  LOGIN_KEYS_BYTES,
  MAX_AUTH_BYTES,
  MAX_KEY_BYTES,
  MAX_LEASE_TTL_MS,
  MAX_LEASED_KEYS,
  MAX_LEASES,
  MAX_VALUE_BYTES,
} from "../../../store/kv/kv-limits.js";
import { bcryptCost } from "../../../store/users/bcrypt.js";
import { unreadableBackup } from "../backup-error.js";
import type { BackupProgress } from "../state-format.js";
import type { BoltFile } from "./bolt-file.js";
import { type IndexedKeys, indexKeys, isOversized, readVersion } from "./etcd-keys.js";
import type { KeyIndex } from "./key-index.js";

/** Passwords are checked one at a time. At this cost, one check already takes seconds. */
const MAX_BCRYPT_COST = 15;
const MAX_BYTES = MAX_AUTH_BYTES - LOGIN_KEYS_BYTES;
const MAX_LISTED = 100;
const MAX_NAME_BYTES = 80;

/** Describes a snapshot that etcd wrote, and what a restore does not carry over. */
export interface EtcdSnapshotDetails {
  /** The version of etcd's cluster, such as "3.5.0". Empty if the file does not record it. */
  readonly version: string;
  /** True if the file ends with a SHA-256, as those of `etcdctl snapshot save` do. */
  readonly hasChecksum: boolean;
  /** A watch can resume after this revision. It is 0n if the whole history is carried over. */
  readonly compactedRevision: bigint;
  readonly leases: number;
  readonly users: number;
  readonly roles: number;
  readonly authEnabled: boolean;
  /** Data that the store cannot hold. A restore is refused until it is changed in etcd. */
  readonly obstacles: readonly string[];
  /** Things that a restore leaves behind, or that behave differently afterwards. */
  readonly notes: readonly string[];
}

export interface Survey {
  /** Its size and checksum are those of etcd's file. */
  readonly info: SnapshotInfo;
  readonly details: EtcdSnapshotDetails;
  readonly digest: Buffer;
  readonly revision: bigint;
  readonly keys: number;
  readonly changes: number;
  readonly auth: KvAuth;
}

export type OnStep = (step: BackupProgress["step"]) => (doneBytes: number) => void;

const NEWEST_MINOR_VERSION = 7;
const KNOWN_BUCKETS = "alarm auth authRoles authUsers cluster key lease members members_removed meta".split(
  " ",
);
const KEYS_PER_TURN = 50_000;

/** @throws BackupError */
export async function surveySnapshot(file: BoltFile, index: KeyIndex, onStep: OnStep): Promise<Survey> {
  const digest = await file.digest(onStep("checked"));
  const version = readVersionOfEtcd(file);
  const report = { obstacles: new Findings(), notes: new Findings() };
  noteClusterState(file, report);
  const indexed = await indexKeys(file, index, onStep("indexed"));
  const compactedRevision = surveyHistory(indexed, report);
  const auth = readUsers(file, report);
  const { keys, leases } = await surveyKeys(file, index, report);
  const info = create(SnapshotInfoSchema, {
    index: readCounter(file, "consistent_index"),
    term: readCounter(file, "term"),
    sizeBytes: BigInt(file.size),
    checksum: digest.readUInt32BE(),
  });
  const details = {
    version,
    hasChecksum: file.hasChecksum,
    compactedRevision,
    leases,
    users: auth.users.length,
    roles: auth.roles.length,
    authEnabled: auth.enabled,
    obstacles: report.obstacles.list(),
    notes: report.notes.list(),
  };
  return { info, details, digest, revision: indexed.revision, keys, changes: indexed.changes, auth };
}

/** Yields the leases in the order of their unsigned ids. @throws BackupError */
export function* readLeases(file: BoltFile): Generator<StoredLease> {
  for (const entry of file.entries("lease")) {
    const lease = file.decode(StoredLeaseSchema, entry);
    const { id, ttl, remainingTtl } = lease;
    const hasValidId = id !== 0n && entry.key.length === 8 && entry.key.readBigInt64BE() === id;
    if (!hasValidId || ttl <= 0n || ttl * 1_000n > MAX_LEASE_TTL_MS || remainingTtl < 0n) {
      throw file.damaged(`its lease at byte ${entry.offset} is invalid`);
    }
    yield lease;
  }
}

function readVersionOfEtcd(file: BoltFile): string {
  if (!["key", "meta"].every((name) => file.bucketNames.includes(name))) {
    throw unreadableBackup(`${file.path} is a bbolt database, but not one of etcd`);
  }
  const text = file.get("cluster", "clusterVersion") ?? file.get("meta", "storageVersion");
  if (text === undefined) return "";
  const [version, major, minor] = /^(\d{1,3})\.(\d{1,3})\.\d{1,3}/.exec(text.toString("latin1")) ?? [];
  if (version !== undefined && major === "3" && Number(minor) <= NEWEST_MINOR_VERSION) return version;
  throw unreadableBackup(
    `${file.path} is from etcd ${quoted(text)}, and this version reads those up to 3.${NEWEST_MINOR_VERSION}`,
  );
}

/** The log of the new cluster continues etcd's. etcd 3.4 stores no term, and a restored etcd may store 0. */
function readCounter(file: BoltFile, name: string): bigint {
  const value = file.get("meta", name);
  if (value === undefined) return 1n;
  if (value.length === 8 && value.readBigInt64BE() >= 0n) return value.readBigInt64BE() || 1n;
  throw file.damaged(`its ${name} is invalid`);
}

function noteClusterState(file: BoltFile, { notes }: Report): void {
  notes.add("etcd's members, cluster id and settings are not carried over, nor are keys of the v2 API");
  if (!file.hasChecksum) notes.add("the file has no SHA-256, so damage inside a value cannot be detected");
  for (const { key, offset } of file.entries("alarm")) {
    const { alarm, memberID } = file.decode(AlarmMemberSchema, { value: key, offset });
    const advice = alarm === AlarmType.CORRUPT ? ": do not use the file of this node" : "";
    notes.add(
      `the alarm ${AlarmType[alarm]} of member ${memberID.toString(16)} is not carried over${advice}`,
    );
  }
  for (const name of file.bucketNames) {
    if (!KNOWN_BUCKETS.includes(name)) notes.add(`the unknown bucket ${quoted(name)} is not carried over`);
  }
}

/** Returns the revision after which the history is carried over. */
function surveyHistory({ revision, compacted, lastOversized }: IndexedKeys, { notes }: Report): bigint {
  const start = maxOf(lastOversized, compacted);
  if (start > compacted) {
    notes.add(
      `the history up to revision ${start} is not carried over, because it has a key or value that is too large`,
    );
  }
  const { maxRevisions } = DEFAULT_HISTORY_LIMITS;
  if (revision - start > maxRevisions) {
    notes.add(
      `the history has ${revision - start} revisions, and a node keeps ${maxRevisions} by default: see --history-revisions`,
    );
  }
  return start;
}

async function surveyKeys(
  file: BoltFile,
  index: KeyIndex,
  { obstacles, notes }: Report,
): Promise<{ readonly keys: number; readonly leases: number }> {
  const leases = new Set<bigint>();
  for (const { id } of readLeases(file)) leases.add(id);
  let keys = 0;
  let leasedKeys = 0;
  let largestValue = 0;
  for (const ref of index.newest()) {
    keys += 1;
    if (keys % KEYS_PER_TURN === 0) await nextTurn();
    if (leases.has(ref.lease)) leasedKeys += 1;
    else if (ref.lease !== 0n) {
      const { key } = readVersion(file, ref);
      notes.add(`key ${quoted(key)} never expires, because its lease ${leaseName(ref.lease)} does not exist`);
    }
    if (ref.length <= MAX_KEY_BYTES) continue;
    const kv = readVersion(file, ref);
    if (!isOversized(kv)) largestValue = Math.max(largestValue, kv.value.length);
    else {
      obstacles.add(
        `key ${quoted(kv.key)} has ${kv.key.length} bytes and its value ${kv.value.length}, but the limits are ${MAX_KEY_BYTES} and ${MAX_VALUE_BYTES}: delete it`,
      );
    }
  }
  if (largestValue > DEFAULT_MAX_VALUE_BYTES) {
    notes.add(`the largest value has ${largestValue} bytes: to write such values, set --max-value-bytes`);
  }
  const noteExcess = (what: string, count: number, limit: number): void => {
    if (count >= limit) notes.add(`there are ${count} ${what}: all are kept, but no more can be added`);
  };
  noteExcess("leases", leases.size, MAX_LEASES);
  noteExcess("keys with a lease", leasedKeys, MAX_LEASED_KEYS);
  return { keys, leases: leases.size };
}

/** Formats an id as etcdctl does. */
function leaseName(id: bigint): string {
  return id.toString(16).padStart(16, "0");
}

/**
 * Converts etcd's users and roles to those of the store.
 * @throws BackupError
 */
function readUsers(file: BoltFile, report: Report): KvAuth {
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

/** Collects what an operator must know about an etcd snapshot. A file may have millions of findings, so the lists are limited. */
class Findings {
  readonly #listed: string[] = [];
  #count = 0;

  add(finding: string): void {
    this.#count += 1;
    if (this.#count <= MAX_LISTED) this.#listed.push(finding);
  }

  list(): readonly string[] {
    const more = this.#count - this.#listed.length;
    return more === 0 ? this.#listed : [...this.#listed, `and ${more} more`];
  }
}

interface Report {
  /** Data that the store cannot hold, and that prevents a restore. */
  readonly obstacles: Findings;
  /** Things that a restore leaves behind, or that behave differently afterwards. */
  readonly notes: Findings;
}

/** Quotes a key or name, shortened and without control characters. */
function quoted(name: Uint8Array | string): string {
  const bytes = Buffer.from(name);
  return JSON.stringify(
    bytes.toString("utf8", 0, MAX_NAME_BYTES) + (bytes.length > MAX_NAME_BYTES ? "..." : ""),
  );
}
