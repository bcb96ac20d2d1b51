// Defines the error that saving, verifying and restoring a backup throw.

import { adviceOf, type Remedy, withRemedy } from "../../raft/remedies/remedy.js";
import type { StorageFaultCode } from "../../raft/storage/storage-fault.js";

/**
 * The reason for a {@link BackupError}.
 *
 * - `backupDamaged`: the file is incomplete, or a checksum does not match.
 * - `backupUnreadable`: the file cannot be opened, or needs a newer version. It may be intact.
 * - `notImportable`: a snapshot of etcd has data that the store cannot hold. The message lists it.
 * - `backupUnwritable`, `noSpace`: the file system refused a write, or is too full.
 * - `fileExists`, `folderNotEmpty`, `folderUnusable`: the target cannot be used.
 * - `locked`: another process is writing the same target.
 * - `noLeader`, `unreachable`: no node could provide a current backup. Try again.
 * - `snapshotDamaged`: the node sent no snapshot.
 * - `incomplete`: some groups of a cluster could not be saved, or a group was not completely restored. The next attempt resumes.
 *   Also for a backup that was saved, but may lack the groups of nodes that did not respond.
 * - `groupExists`: a group cannot be restored into a running cluster that has it.
 * - `interrupted`: the signal was aborted.
 * - `usage`: the options are invalid.
 */
export type BackupErrorReason =
  | "backupDamaged"
  | "backupUnreadable"
  | "notImportable"
  | "backupUnwritable"
  | "fileExists"
  | "folderNotEmpty"
  | "folderUnusable"
  | "noLeader"
  | "unreachable"
  | "snapshotDamaged"
  | "incomplete"
  | "groupExists"
  | "interrupted"
  | "usage"
  | StorageFaultCode;

/** Thrown when a backup cannot be saved, verified or restored. The target is unchanged, unless the message says otherwise. */
export class BackupError extends Error {
  override readonly name = "BackupError";

  constructor(
    readonly reason: BackupErrorReason,
    message: string,
  ) {
    super(message);
  }
}

export function refusal(reason: BackupErrorReason, problem: string, fix: Remedy): BackupError {
  return withRemedy(new BackupError(reason, `${problem}: ${adviceOf(fix)}`), fix);
}

export function usage(message: string): BackupError {
  return new BackupError("usage", message);
}

export function damagedBackup(path: string, problem: string): BackupError {
  return new BackupError("backupDamaged", `${path}: ${problem}; this backup is damaged, use another one`);
}

export function unreadableBackup(problem: string): BackupError {
  return new BackupError("backupUnreadable", `the backup cannot be read: ${problem}`);
}

/** Converts an error of the file system. Returns any other error unchanged. */
export function asUnwritable(error: unknown): unknown {
  if (!(error instanceof Error && "syscall" in error)) return error;
  return new BackupError("backupUnwritable", `the backup cannot be written: ${error.message}`);
}
