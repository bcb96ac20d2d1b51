// The port through which the runtime persists the log, the hard state and the membership.

import type { Entry, HardState, Snapshot } from "../../../gen/eraftpb_pb.js";
import type { MembershipRecord } from "../../../gen/records/raft_pb.js";
import type { Cancel } from "../../../util/clock.js";
import type { Storage } from "../../core/log/storage.js";
import type { LogIndex, NodeId } from "../../core/types.js";

/** The data of one Ready, to be persisted as one atomic write: the snapshot first, then the entries, then the hard state. */
export interface LogWrite {
  readonly snapshot: Snapshot | undefined;
  readonly entries: readonly Entry[];
  readonly hardState: HardState | undefined;
  /** If false, the write may be deferred until the next one. */
  readonly mustSync: boolean;
  /** @internal Whether messages should leave before the write is encoded. A commit waits longer for the followers than for the leader. */
  readonly followsMessages?: boolean | undefined;
}

/**
 * The state of a node's disk space.
 *
 * - `ok`: there is enough free space.
 * - `full`: new commands are rejected. Operations that free space, membership changes and entries from the leader are still
 *   written, using a reserve.
 * - `exhausted`: the reserve is used up too, and entries from the leader are dropped as if lost in transit.
 */
export type SpaceState = "ok" | "full" | "exhausted";

/** Monitors the free space for the log, so that the disk never fills up completely. */
export interface SpaceWatch {
  readonly state: SpaceState;
  /**
   * True if the log uses so much space that it should be compacted, regardless of its length, before `state` changes. Default
   * false.
   */
  readonly isLogLarge?: boolean | undefined;
  /**
   * True if a large log is about to cause new commands to be rejected. It should then be compacted even if a peer that is
   * catching up needs it. Default false.
   */
  readonly isLogNearLimit?: boolean | undefined;
  /**
   * @internal Increases whenever writes to a large log have taken another part of its space. It stays the same if the disk is
   * full for another reason.
   */
  readonly fillCount?: number | undefined;
  /** The sizes and limits that determine `state`, by name, for logging. If absent, only the state is logged. */
  readonly figures?: Readonly<Record<string, number | undefined>> | undefined;
  /** Calls `listener` when `state` or the flags change, and after every further check while action is needed. */
  watch(listener: (state: SpaceState) => void): Cancel;
}

/** Persistent storage for the Raft log, the hard state and the membership. */
export interface DurableLog {
  /** The cluster and the node that own the log. No other node starts on it. If absent, that is not checked. */
  readonly identity?: { readonly clusterId: string; readonly nodeId: NodeId } | undefined;
  /** @internal */
  readonly groupId?: bigint | undefined;
  /** @internal Whether the log was opened for a loop that keeps its state in `Snapshot.data`. */
  readonly hasInlineSnapshots?: boolean | undefined;
  /** If absent, space is assumed to be unlimited. */
  readonly space?: SpaceWatch | undefined;
  /** The core's view of the log. It includes a write as soon as `append` is called, durable or not. */
  readonly storage: Storage;
  /**
   * The last saved membership, with the index at which it took effect. A write with a snapshot also saves one: that of the
   * `SnapshotDescriptor` in the snapshot's `data`.
   */
  readonly membership: MembershipRecord;
  /** The snapshot that last replaced the log. It shows whether a group started from an initial state. */
  readonly installedSnapshot?: Snapshot | undefined;
  /** True if the write in flight waits for Node's thread pool. The node then reports that instead of a slow disk. Default false. */
  readonly isWaitingForThread?: boolean | undefined;

  /**
   * Queues a write, in call order. Resolves when it and all earlier writes are on disk. Writes that arrive while the disk is busy
   * share the next fsync. After the first failure every call rejects, and the node must stop.
   */
  append(write: LogWrite): Promise<void>;

  /** Resolves when the membership is on disk. Must be awaited before the entry that caused it counts as applied. */
  saveMembership(record: MembershipRecord): Promise<void>;

  /**
   * Discards the entries up to and including `index`, but keeps that entry's term. The state machine or the latest snapshot
   * already holds them durably.
   */
  compact(index: LogIndex): Promise<void>;

  /**
   * Returns the free space in the log's file to the file system. Resolves with false if that is not possible now. Absent if the
   * log has no file.
   */
  compactFile?(): Promise<boolean>;

  /** Returns the size and free space of the log's file, without blocking. */
  stats?(): { readonly fileBytes: number; readonly freeBytes: number };

  /** Waits for pending writes, then closes the files. */
  close(): Promise<void>;
}
