// The body of a backup is opaque: only its state machine can read it. If the format is known, as for the built-in store, a
// StateFormat can add checks, and build the state for a new cluster.

import type { SnapshotInfo } from "../../gen/raftnode/admin_pb.js";

/** The readable part of a backup. */
export interface BackupBody {
  readonly path: string;
  readonly info: SnapshotInfo;
  /** Reads the body from its start. @throws BackupError with the last chunk if the checksum does not match */
  body(onProgress?: (readBytes: number) => void): AsyncIterable<Uint8Array>;
}

export interface StateFormat<Contents> {
  /** Summarizes the state from the start of the body. Returns undefined for the body of another state machine. */
  describe(backup: BackupBody): Promise<Contents | undefined>;
  /**
   * Reads and verifies the whole body.
   * @throws BackupError
   */
  verify(backup: BackupBody, onProgress: (readBytes: number) => void): Promise<void>;
  /** Writes the state machine's files into a data folder, which the node would otherwise do at its first start. */
  writeState(dataDir: string, index: bigint, body: AsyncIterable<Uint8Array>): Promise<void>;
}

/** The progress of saving, verifying or restoring a backup. */
export interface BackupProgress {
  /**
   * The current step: data is `received` from a node, `checked`, `copied` into the new folder, or `restored` into the store's
   * files. A snapshot of etcd is also `indexed` and `converted`. A pipe or a compressed file is first `unpacked`.
   */
  readonly step: "received" | "unpacked" | "checked" | "indexed" | "converted" | "copied" | "restored";
  readonly doneBytes: bigint;
  /** 0 while data is `unpacked`, when it is not known yet. */
  readonly totalBytes: bigint;
}

/** Receives the progress of saving, verifying or restoring a backup. */
export type OnProgress = (progress: BackupProgress) => void;

/** Adapts `onProgress` to a callback that takes the number of bytes processed in one body. */
export function progressOf(
  step: BackupProgress["step"],
  { sizeBytes }: SnapshotInfo,
  onProgress: OnProgress,
): (doneBytes: number) => void {
  return (doneBytes) => onProgress({ step, doneBytes: BigInt(doneBytes), totalBytes: sizeBytes });
}
