// The durable log of a single-group node. It is a multi-group log file that holds only group 0.

import { clone } from "@bufbuild/protobuf";
import type { ConfState, Snapshot } from "../../gen/eraftpb_pb.js";
import { type MembershipRecord, MembershipRecordSchema } from "../../gen/records/raft_pb.js";
import { withGivenId } from "../core/input/given-id.js";
import { wrongType } from "../core/input/values.js";
import type { Storage } from "../core/log/storage.js";
import type { LogIndex, NodeId } from "../core/types.js";
import type { DurableLog, LogWrite, SpaceWatch } from "../runtime/ports/log.js";
import type { GroupLog, GroupLogOptions, GroupLogStats } from "./group-log.js";
import { GroupLogs, type GroupLogsOptions } from "./group-logs.js";
import type { LogIdentity } from "./log/records/record-values.js";

/**
 * Options for `LmdbStorage.open`.
 * @interface
 */
export type LmdbStorageOptions = GroupLogsOptions & Omit<GroupLogOptions, "onFatal">;

export type LmdbStorageStats = GroupLogStats;

/** The durable Raft log of a single-group node, stored in an LMDB file. */
export class LmdbStorage implements DurableLog, AsyncDisposable {
  readonly storage: Storage;
  /** The cluster and the node that own the folder. */
  readonly identity: LogIdentity;
  /** The runtime reads the membership for every message, so it is copied once per change. */
  #membership: { readonly stored: MembershipRecord; readonly copy: MembershipRecord } | undefined;

  private constructor(
    private readonly logs: GroupLogs,
    private readonly log: GroupLog,
  ) {
    this.storage = log.storage;
    this.identity = { ...log.identity };
  }

  /**
   * Opens or creates the log in a folder. Stored data is validated before it is used.
   * @throws StorageFault naming the file, the record and the remedy
   */
  static async open(options: LmdbStorageOptions): Promise<LmdbStorage> {
    const { snapshots } = options;
    if (snapshots && snapshots !== "inline" && typeof snapshots.latest !== "function") {
      throw wrongType("snapshots", '"inline" or a SnapshotStore', snapshots);
    }
    const logs = await GroupLogs.open(withGivenId(options, "nodeId"));
    try {
      return new LmdbStorage(logs, await logs.openGroup(0n, options));
    } catch (error) {
      await logs.close();
      throw error;
    }
  }

  /** Called when the core requests a snapshot that is not available. Intended for code that drives a `RawNode` directly. */
  get onSnapshotWanted(): (index: LogIndex, to: NodeId) => void {
    return this.log.onSnapshotWanted;
  }

  /** Replaces the listener. With `snapshots: "inline"`, it should schedule a call of `saveSnapshot`. */
  set onSnapshotWanted(listener: (index: LogIndex, to: NodeId) => void) {
    if (typeof listener !== "function") throw wrongType("onSnapshotWanted", "a function", listener);
    this.log.onSnapshotWanted = listener;
  }

  get space(): SpaceWatch {
    return this.log.space;
  }

  /** @internal */
  get hasInlineSnapshots(): boolean {
    return this.log.hasInlineSnapshots;
  }

  get isWaitingForThread(): boolean {
    return this.log.isWaitingForThread;
  }

  get membership(): MembershipRecord {
    const stored = this.log.membership;
    if (this.#membership?.stored !== stored)
      this.#membership = { stored, copy: clone(MembershipRecordSchema, stored) };
    return this.#membership.copy;
  }

  /** Whether no members are known. A blank node waits until a group adds it and sends it a snapshot. */
  get isBlank(): boolean {
    return this.log.isBlank;
  }

  /** A copy of the snapshot that last replaced the log, or that `saveSnapshot` saved, if any. */
  get installedSnapshot(): Snapshot | undefined {
    return this.log.installedSnapshot;
  }

  /** Returns statistics of the log and its file. */
  stats(): LmdbStorageStats {
    return this.log.stats();
  }

  /**
   * Returns the file's free space to the file system now. Appends continue, except for a short pause at the end. Resolves with
   * false if appends outpace the copy, if there is no space for a copy, or if an open file cannot be replaced (Windows).
   * @throws StorageFault if the log is damaged. File system errors are also thrown, and leave the file unchanged.
   */
  compactFile(): Promise<boolean> {
    return this.log.compactFile();
  }

  /**
   * Writes a Ready's snapshot, entries and hard state in one transaction. `storage` serves them at once, and the promise resolves
   * when they are durable. Until then, `advance` and `onPersistReady` throw for a Ready with `mustSync`. The caller may reuse the
   * Ready's arrays and its snapshot.
   * @throws InvariantViolation or TypeError for a write that does not continue the log. Nothing is written, and the log refuses all
   *   later writes, which would build on this one.
   */
  append(write: LogWrite): Promise<void> {
    return this.log.append(write);
  }

  saveMembership(record: MembershipRecord): Promise<void> {
    return this.log.saveMembership(record);
  }

  /**
   * Saves the state at an applied index, together with the membership at that index, in one write. A restart begins from this
   * snapshot, and followers that need compacted entries receive it. The log keeps its entries until you call `compact`. If a
   * leader's snapshot has overtaken the entries that are being applied, the log keeps that newer one.
   * @param index the last entry that the state includes
   * @param data the encoded state, which is copied
   * @param confState the membership at `index`, such as `raft.status().confState` right after that entry is applied. Required if
   *   the snapshot covers a membership change, even a rejected one, since the membership was last saved. Default: the saved one.
   * @throws InvariantViolation if the log was opened without `snapshots: "inline"`, if `index` is not committed or is before the last
   *   snapshot, or if a required `confState` is missing. The log is left unchanged.
   * @throws TypeError if `index` is not a bigint, or `data` is not a `Uint8Array`
   */
  saveSnapshot(index: LogIndex, data: Uint8Array, confState?: ConfState): Promise<void> {
    return this.log.saveSnapshot(index, data, confState);
  }

  /**
   * Discards the entries up to and including `index`, but keeps that entry's term. A snapshot or the state machine must already
   * hold them.
   * @throws InvariantViolation if `index` is not committed, or with `snapshots: "inline"`, if it is beyond the saved snapshot
   */
  compact(index: LogIndex): Promise<void> {
    return this.log.compact(index);
  }

  close(): Promise<void> {
    return this.logs.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
