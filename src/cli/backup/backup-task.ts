// Runs the work of a backup command with a progress line, and turns its errors into exit statuses.

import { BackupError, type BackupErrorReason } from "../../admin/backup/backup-error.js";
import type { ClusterAccess } from "../../admin/backup/cluster/cluster-access.js";
import type { OnProgress } from "../../admin/backup/state-format.js";
import { remedyOf } from "../../raft/remedies/remedy.js";
import { StorageFault } from "../../raft/storage/storage-fault.js";
import type { ClientOptions } from "../arguments.js";
import { readAgain, readClientTls, readToken } from "../client-files.js";
import { CommandError, ExitStatus } from "../exit-status.js";
import { type Progress, progressOn } from "../progress.js";

const EXIT_STATUSES: Readonly<Partial<Record<BackupErrorReason, ExitStatus>>> = {
  usage: ExitStatus.usage,
  noLeader: ExitStatus.unavailable,
  unreachable: ExitStatus.unavailable,
};

export function clusterAccess(options: ClientOptions): ClusterAccess {
  const { endpoints, deadlineMs } = options;
  return { endpoints, deadlineMs, tls: readClientTls(options), token: readAgain(() => readToken(options)) };
}

export function showBytes(progress: Progress): OnProgress {
  return ({ step, doneBytes, totalBytes }) =>
    progress.show(`${doneBytes}${step === "unpacked" ? "" : ` of ${totalBytes}`} bytes ${step}`);
}

export async function runBackupTask<T>(work: (progress: Progress) => Promise<T>): Promise<T> {
  const progress = progressOn();
  try {
    return await work(progress);
  } catch (error) {
    if (error instanceof StorageFault)
      throw new CommandError(ExitStatus.failed, error.message, error.code, remedyOf(error));
    if (!(error instanceof BackupError)) throw error;
    throw new CommandError(
      EXIT_STATUSES[error.reason] ?? ExitStatus.failed,
      error.message,
      error.reason,
      remedyOf(error),
    );
  } finally {
    progress.clear();
  }
}
