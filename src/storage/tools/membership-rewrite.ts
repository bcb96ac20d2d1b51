// Overwrites the membership in a stopped node's log, to recover a cluster that has permanently lost its quorum. The entries and
// the commit index are kept, and the node moves to a new term.

import { dirname } from "node:path";
import { create, toBinary } from "@bufbuild/protobuf";
import { newConfState, newHardState } from "../../core/messages.js";
import { type GroupId, type LogIndex, type NodeId, sortedIds } from "../../core/types.js";
import { EntryType, type HardState, HardStateSchema } from "../../gen/eraftpb_pb.js";
import { type MembershipRecord, MembershipRecordSchema } from "../../gen/records_pb.js";
import { FolderLock } from "../folder-lock.js";
import { LogEnvironment } from "../lmdb/environment.js";
import { loadLogFile } from "../log/loading/load-log.js";
import type { LoadedLog } from "../log/loading/loaded-log.js";
import { RECORD_KEYS, type RecordKey } from "../log/records/keys.js";
import { encodeIdentity, type LogIdentity } from "../log/records/record-values.js";
import type { SharedLog } from "../log/shared-log.js";
import { StorageFault } from "../storage-fault.js";
import { findLogFile, LogInspector } from "./inspect-log.js";

/** The state of the log before the rewrite. */
export interface RewriteFacts {
  readonly file: string;
  readonly groupId: GroupId;
  readonly identity: LogIdentity;
  readonly hardState: HardState;
  readonly membership: MembershipRecord;
  readonly boundary: LogIndex;
  readonly lastIndex: LogIndex;
  /** Indexes of the membership changes in the log, applied or not. */
  readonly membershipEntries: readonly LogIndex[];
}

export interface RewriteTarget {
  /** The new voters and their addresses. Must include this node. */
  readonly members: ReadonlyMap<NodeId, string>;
  /** A new cluster id, so that nodes of the old cluster are refused. Default: unchanged. */
  readonly clusterId?: string | undefined;
}

/** The state of the log after the rewrite. */
export interface Rewritten {
  readonly identity: LogIdentity;
  readonly hardState: HardState;
  readonly membership: MembershipRecord;
}

/** Rewrites the membership of one group. Holds the lock on the log's folder until it is closed. */
export class MembershipRewrite {
  private constructor(
    readonly facts: RewriteFacts,
    private readonly loaded: LoadedLog,
    /** Undefined if the file holds only group 0. */
    private readonly shared: SharedLog | undefined,
    private readonly lock: FolderLock,
  ) {}

  /**
   * Locks the folder and verifies the whole log, as a starting node does.
   * @param path a node's data folder
   * @param groupId the group whose membership to rewrite
   * @throws StorageFault `locked` if the node is running, or another code if the log is damaged
   */
  static async open(path: string, groupId: GroupId = 0n): Promise<MembershipRewrite> {
    const file = findLogFile(path);
    const lock = await FolderLock.acquire(dirname(file));
    try {
      const { identity, membershipEntries } = await inspect(file, groupId);
      const { groups, shared, isShared } = await loadLogFile(file, identity);
      const loaded = groups.get(groupId);
      if (loaded === undefined || loaded instanceof StorageFault) throw loaded;
      const facts = { ...factsOf(file, loaded), groupId, identity, membershipEntries };
      return new MembershipRewrite(facts, loaded, isShared ? shared : undefined, lock);
    } catch (error) {
      await lock.release();
      throw error;
    }
  }

  /**
   * Computes the state for `apply` to write.
   * @throws StorageFault `inconsistent` if the target cannot be reached safely
   */
  plan({ members, clusterId }: RewriteTarget): Rewritten {
    const { groupId, identity, hardState, lastIndex, membership, membershipEntries } = this.facts;
    if (groupId !== 0n && clusterId !== undefined && clusterId !== identity.clusterId) {
      throw this.#refused("the cluster's id is that of all groups: it changes with group 0 only");
    }
    if (!members.has(identity.nodeId))
      throw this.#refused(`the new members lack node ${identity.nodeId} itself`);
    const voters = sortedIds(members.keys());
    const alone = voters.length === 1;
    if (!alone && membershipEntries.length > 0) {
      // Survivors whose logs end at different indexes would apply these changes differently.
      throw this.#refused(
        `its log still holds changes of the membership (entries ${membershipEntries.join(", ")}), which several survivors could not carry out alike; recover one node alone and let the others rejoin under new ids`,
      );
    }
    return {
      identity: { ...identity, clusterId: clusterId ?? identity.clusterId },
      // Start a new term, so that messages from the old majority are stale.
      hardState: newHardState(hardState.term + 1n, 0n, hardState.commit),
      membership: create(MembershipRecordSchema, {
        confState: newConfState({ voters: [...voters] }),
        // A sole survivor must not apply any membership change that is still in its log.
        index: alone ? lastIndex : membership.index,
        addresses: voters.map((id) => ({ id, address: members.get(id) ?? "" })),
        bootstrapId: membership.bootstrapId,
      }),
    };
  }

  /** Writes the new state atomically: after a crash, either all of it is on disk or none. */
  async apply({ identity, hardState, membership }: Rewritten): Promise<void> {
    const { file, groupId } = this.facts;
    const environment = LogEnvironment.open(file, this.shared);
    const confState = toBinary(MembershipRecordSchema, membership);
    try {
      if (groupId === 0n) {
        const records = new Map<RecordKey, Uint8Array>([
          [RECORD_KEYS.identity, encodeIdentity(identity)],
          [RECORD_KEYS.hardState, toBinary(HardStateSchema, hardState)],
          [RECORD_KEYS.confState, confState],
        ]);
        await environment.putRecords(records);
      } else {
        const records = new Map([[RECORD_KEYS.confState, confState]]);
        const { extent } = this.loaded;
        const change = { groupId, records, entries: [], removals: [], extent, hardState, hasNewState: true };
        await environment.write([change]);
      }
    } finally {
      await environment.close();
    }
  }

  close(): Promise<void> {
    return this.lock.release();
  }

  #refused(problem: string): StorageFault {
    const remedy = "choose other members, or leave them out to go on with this node alone";
    return new StorageFault("inconsistent", { file: this.facts.file, problem, remedy });
  }
}

async function inspect(
  file: string,
  group: GroupId,
): Promise<{ readonly identity: LogIdentity; readonly membershipEntries: readonly LogIndex[] }> {
  const inspector = await LogInspector.open(file, { exclusive: true, group });
  try {
    const membershipEntries: LogIndex[] = [];
    for (const item of inspector.items()) {
      if (item.kind !== "entry" || item.standing === "leftover") continue;
      if (item.entry.entryType !== EntryType.EntryNormal) membershipEntries.push(item.entry.index);
    }
    const { identity } = inspector.records;
    if (identity !== undefined) return { identity, membershipEntries };
    throw new StorageFault("checksum", {
      file,
      key: RECORD_KEYS.identity,
      problem: "whose log this is cannot be read",
      remedy: "recover another node of the cluster, whose log is sound",
    });
  } finally {
    await inspector.close();
  }
}

function factsOf(
  file: string,
  loaded: LoadedLog,
): Omit<RewriteFacts, "groupId" | "identity" | "membershipEntries"> {
  const { extent, hardState, membership } = loaded;
  return { file, hardState, membership, boundary: extent.boundary.index, lastIndex: extent.last };
}
