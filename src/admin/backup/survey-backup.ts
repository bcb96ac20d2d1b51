// Describes a backup together with the tables of its database.

import type { GroupId } from "../../raft/core/types.js";
import { messageOf } from "../../util/thrown.js";
import { BackupError, damagedBackup } from "./backup-error.js";
import { type BackupDescription, describeBackup } from "./backups.js";
import type { ClusterBackupOptions } from "./cluster/cluster-backup.js";
import { groupFile } from "./cluster/manifest.js";
import { type DatabaseContents, DatabaseScan, NoDatabase } from "./database-rows.js";
import { BackupFile } from "./file/backup-file.js";
import { withUnpacked } from "./file/stored-forms.js";
import { type OnProgress, progressOf } from "./state-format.js";

/** @throws BackupError */
export function surveyBackup(
  file: string,
  onProgress: OnProgress,
): Promise<{ readonly backup: BackupDescription; readonly database: DatabaseContents | undefined }> {
  return withUnpacked(file, onProgress, async (path) => {
    const backup = await describeBackup(path, { onProgress });
    return {
      backup,
      database: backup.store === undefined ? await surveyDatabase(path, onProgress) : undefined,
    };
  });
}

/** Returns the databases among the groups of a backup. @throws BackupError */
export async function surveyGroups(
  folder: string,
  groups: readonly GroupId[],
  { onProgress }: ClusterBackupOptions,
): Promise<ReadonlyMap<GroupId, DatabaseContents>> {
  const databases = new Map<GroupId, DatabaseContents>();
  for (const [at, id] of groups.entries()) {
    const { database } = await surveyBackup(groupFile(folder, id), () => {});
    if (database !== undefined) databases.set(id, database);
    onProgress?.({ step: "checked", doneGroups: at + 1, totalGroups: groups.length });
  }
  return databases;
}

/**
 * Counts the rows in a backup file. Returns undefined for another kind of state, of which it reads only the start.
 * @throws BackupError
 */
async function surveyDatabase(path: string, onProgress: OnProgress): Promise<DatabaseContents | undefined> {
  const backup = await BackupFile.open(path);
  try {
    const scan = new DatabaseScan();
    for await (const _none of scan.rows(backup.body(progressOf("checked", backup.info, onProgress))));
    return scan.contents;
  } catch (error) {
    if (error instanceof NoDatabase) return undefined;
    throw error instanceof BackupError ? error : damagedBackup(path, messageOf(error));
  } finally {
    await backup.close();
  }
}
