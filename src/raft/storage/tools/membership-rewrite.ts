// Overwrites memberships in a stopped node's log, to recover groups that have permanently lost their quorum. The entries and the
// commit index are kept, and each changed group moves to a new term.

import { dirname } from "node:path";
import { toBinary } from "@bufbuild/protobuf";
import { EntryType, HardStateSchema } from "../../../gen/eraftpb_pb.js";
import { type MembershipRecord, MembershipRecordSchema } from "../../../gen/records/raft_pb.js";
import { newHardState } from "../../core/messages.js";
import type { GroupId, LogIndex } from "../../core/types.js";
import { FolderLock } from "../folder-lock.js";
import { NO_LOG } from "../log/batch-plan.js";
import type { GroupLogChange } from "../log/group-change.js";
import { type LoadedFile, loadLogFile } from "../log/loading/load-log.js";
import type { LoadedLog } from "../log/loading/loaded-log.js";
import { openLoadedFile } from "../log/loading/open-log.js";
import { RECORD_KEYS, type RecordKey } from "../log/records/keys.js";
import { encodeIdentity, type LogIdentity } from "../log/records/record-values.js";
import { StorageFault } from "../storage-fault.js";
import { findLogFile, LogInspector } from "./inspect-log.js";

export interface RewriteTarget {
  readonly clusterId: string;
  readonly memberships: ReadonlyMap<GroupId, MembershipRecord>;
  /** Groups without data that get a tombstone. */
  readonly tombstones: readonly GroupId[];
}

/** Holds the lock on the log's folder until it is closed. */
export class MembershipRewrite {
  private constructor(
    readonly file: string,
    readonly identity: LogIdentity,
    readonly loaded: LoadedFile,
    private readonly lock: FolderLock,
  ) {}

  /**
   * Locks the folder and verifies the whole log, as a starting node does.
   * @param path a node's data folder
   * @throws StorageFault `locked` if the node is running, or another code if damage affects all groups
   */
  static async open(path: string): Promise<MembershipRewrite> {
    const file = findLogFile(path);
    const lock = await FolderLock.acquire(dirname(file));
    try {
      const identity = await readIdentity(file);
      return new MembershipRewrite(file, identity, await loadLogFile(file, identity), lock);
    } catch (error) {
      await lock.release();
      throw error;
    }
  }

  /** @throws StorageFault if the group is damaged */
  logOf(groupId: GroupId): LoadedLog {
    const log = this.loaded.groups.get(groupId);
    if (log === undefined) throw new RangeError(`there is no group ${groupId}`);
    if (log instanceof StorageFault) throw log;
    return log;
  }

  /**
   * Returns the indexes of the membership changes in a group's log, applied or not. Each call scans the file.
   * @throws StorageFault if there is no such group
   */
  async membershipEntries(group: GroupId): Promise<readonly LogIndex[]> {
    const inspector = await LogInspector.open(this.file, { exclusive: true, group });
    try {
      const indexes: LogIndex[] = [];
      for (const item of inspector.items()) {
        if (item.kind !== "entry" || item.standing === "leftover") continue;
        if (item.entry.entryType !== EntryType.EntryNormal) indexes.push(item.entry.index);
      }
      return indexes;
    } finally {
      await inspector.close();
    }
  }

  /** Writes all changes in one transaction: after a crash, either all of them are on disk or none. */
  async apply({ clusterId, memberships, tombstones }: RewriteTarget): Promise<void> {
    const { shared } = this.loaded;
    const changes = [...memberships].map(([groupId, membership]) => this.#rewritten(groupId, membership));
    const first = changes.find(({ groupId }) => groupId === 0n) ?? emptyChange(0n);
    const identity = encodeIdentity({ ...this.identity, clusterId });
    const environment = await openLoadedFile(this.file, this.loaded);
    try {
      if (tombstones.length > 0) await environment.prepareForGroups(shared);
      if (memberships.values().some(({ pendingJumps }) => pendingJumps !== undefined))
        await environment.excludeOldReaders();
      await environment.write([
        { ...first, records: new Map(first.records).set(RECORD_KEYS.identity, identity) },
        ...changes.filter((change) => change !== first),
        ...tombstones.map((groupId) => ({ ...emptyChange(groupId), tombstone: new Uint8Array(0) })),
      ]);
    } finally {
      await environment.close();
    }
  }

  close(): Promise<void> {
    return this.lock.release();
  }

  #rewritten(groupId: GroupId, membership: MembershipRecord): GroupLogChange {
    const { extent, hardState: before } = this.logOf(groupId);
    // Start a new term, so that messages from the old majority are stale.
    const hardState = newHardState(before.term + 1n, 0n, before.commit);
    const records = new Map<RecordKey, Uint8Array>();
    records.set(RECORD_KEYS.confState, toBinary(MembershipRecordSchema, membership));
    if (groupId === 0n) records.set(RECORD_KEYS.hardState, toBinary(HardStateSchema, hardState));
    return { ...emptyChange(groupId), records, extent, hardState, hasNewState: true };
  }
}

function emptyChange(groupId: GroupId): GroupLogChange {
  const { extent, hardState } = NO_LOG;
  return { groupId, records: new Map(), entries: [], extent, hardState };
}

async function readIdentity(file: string): Promise<LogIdentity> {
  const inspector = await LogInspector.open(file, { exclusive: true });
  const { identity } = inspector.records;
  await inspector.close();
  if (identity !== undefined) return identity;
  throw new StorageFault("checksum", {
    file,
    key: RECORD_KEYS.identity,
    problem: "the record that names the log's node and cluster cannot be read",
    remedy: "recover another node of the cluster, whose log is intact",
  });
}
