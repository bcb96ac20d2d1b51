// The port through which the runtime stores, reads and receives the bodies of snapshots.

import type { Snapshot, SnapshotMetadata } from "../../../gen/eraftpb_pb.js";
import type { MembershipRecord, SnapshotDescriptor } from "../../../gen/records/raft_pb.js";
import type { LogIndex } from "../../core/types.js";

/** Receives the bytes of a snapshot in order. Resolves when it is ready for the next chunk. */
export type SnapshotSink = (chunk: Uint8Array) => Promise<void>;

/** Stores snapshot bodies as checksummed files. A snapshot id always refers to a complete, durable file. */
export interface SnapshotStore {
  /**
   * Returns the newest complete snapshot, whose `data` is an encoded SnapshotDescriptor. Returns undefined once a reader has
   * found the body unreadable, so that the node creates a new snapshot instead of sending this one to peers.
   */
  latest(): Snapshot | undefined;

  /**
   * Writes a new body through `write`, makes it durable, and returns the snapshot that describes it. If `write` rejects, the body is
   * discarded. Older bodies are removed when no reader holds them. A newer snapshot may be installed meanwhile, and stays the latest.
   */
  create(
    metadata: SnapshotMetadata,
    membership: MembershipRecord,
    write: (sink: SnapshotSink) => Promise<void>,
  ): Promise<Snapshot>;

  /**
   * Opens a complete body.
   * @throws if it has been replaced.
   */
  openRead(snapshotId: string): Promise<SnapshotReader>;

  /**
   * Begins or resumes receiving a body. The sender waits at most `snapshotStallMs` for this call and then retries, so the result
   * of reading a large partial body must be cached.
   */
  receive(descriptor: SnapshotDescriptor): Promise<SnapshotReceiver>;

  /**
   * Makes a received body the latest snapshot; called when the core has accepted it. Removes older ones. After a crash, the store
   * may have a newer snapshot. That stays the latest, but this one must be kept until it has been opened.
   */
  install(snapshot: Snapshot): Promise<void>;

  /**
   * Called when the core has not accepted a fully received snapshot, unless that is the latest one. The body may be removed, because
   * it is installed only if it is received again. But keep one that was passed to `install` and has not been opened. If absent, the
   * store must detect unused bodies itself.
   */
  release?(snapshotId: string): void;

  /**
   * Called when the log begins after `index`, and the state or a snapshot holds all earlier entries, or when a snapshot has turned
   * out to be incomplete. Removes a snapshot of an earlier state once no reader holds it. If absent, the snapshot stays until it is
   * replaced.
   */
  removeBefore?(index: LogIndex): Promise<void>;
  /** @internal Keeps an incomplete body, which `removeBefore` is about to remove, where no node reads it. */
  setAside?(snapshotId: string): Promise<void>;
  /** Whether the latest snapshot was deleted from outside. A node that needs it for its next start then takes another. */
  isLatestMissing?(): boolean;
}

/** Reads the body of a stored snapshot. */
export interface SnapshotReader {
  readonly sizeBytes: number;
  /**
   * Reads up to `maxBytes` at `offset`. Returns an empty array at the end. To save allocations, a caller that needs the bytes only
   * until its next call can pass `memory`, which the reader may fill.
   */
  read(offset: number, maxBytes: number, memory?: Uint8Array): Promise<Uint8Array>;
  close(): Promise<void>;
}

/** Writes the body of a snapshot that is being received from a peer. */
export interface SnapshotReceiver {
  /** The number of bytes already on disk, including those of an earlier attempt. The transfer resumes at this offset. */
  readonly receivedBytes: number;
  /** @throws if `offset` is not `receivedBytes` or the announced size would be exceeded. */
  write(offset: number, data: Uint8Array): Promise<void>;
  /**
   * Verifies the size and checksum and makes the body durable.
   * @param verify reads the body after its checksum has matched. It is not called for a body that was finished before.
   * @throws if they do not match, `verify` throws or the flush fails. The body is then discarded.
   */
  finish(verify?: (body: AsyncIterable<Uint8Array>) => Promise<void>): Promise<void>;
  /** Keeps the received bytes for a later attempt. */
  suspend(): Promise<void>;
}
