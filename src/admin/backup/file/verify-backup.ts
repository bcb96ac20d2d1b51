// Summarizes a backup, either from its description or by verifying all of it.

import type { SnapshotInfo } from "../../../gen/raftnode/admin_pb.js";
import { damagedBackup } from "../backup-error.js";
import { type BackupBody, type OnProgress, progressOf, type StateFormat } from "../state-format.js";
import { BackupFile } from "./backup-file.js";

export interface BackupSummary<Contents> {
  readonly info: SnapshotInfo;
  /** Undefined if the body is not in the given format. */
  readonly contents: Contents | undefined;
}

/** Reads the description and the start of the body. @throws BackupError */
export function describeFile<C>(path: string, format: StateFormat<C>): Promise<BackupSummary<C>> {
  return withBackup(path, async (backup) => ({ info: backup.info, contents: await format.describe(backup) }));
}

/**
 * Reads and verifies the whole file.
 * @throws BackupError
 */
export function verifyFile<C>(
  path: string,
  format: StateFormat<C>,
  onProgress: OnProgress,
): Promise<BackupSummary<C>> {
  return withBackup(path, (backup) => verifyBody(backup, format, onProgress));
}

/** @throws BackupError */
export async function verifyBody<C>(
  backup: BackupBody,
  format: StateFormat<C>,
  onProgress: OnProgress,
): Promise<BackupSummary<C>> {
  const { info, path } = backup;
  // The checksum is compared after the last chunk, and an empty body has no chunks.
  if (info.sizeBytes === 0n && info.checksum !== 0) throw damagedBackup(path, "its checksum does not match");
  const contents = await format.describe(backup);
  const report = progressOf("checked", info, onProgress);
  if (contents !== undefined) await format.verify(backup, report);
  else for await (const _chunk of backup.body(report));
  return { info, contents };
}

async function withBackup<T>(path: string, read: (backup: BackupFile) => Promise<T>): Promise<T> {
  const backup = await BackupFile.open(path);
  try {
    return await read(backup);
  } finally {
    await backup.close();
  }
}
