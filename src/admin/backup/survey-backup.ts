// Verifies a backup, and describes it together with the tables of its database.

import type { GroupId } from "../../raft/core/types.js";
import { messageOf } from "../../util/thrown.js";
import { BackupError, damagedBackup } from "./backup-error.js";
import { type BackupDescription, verifyBackup } from "./backups.js";
import type { ClusterBackupOptions } from "./cluster/cluster-backup.js";
import { groupFile } from "./cluster/manifest.js";
import { type DatabaseContents, DatabaseScan, NoDatabase } from "./database-rows.js";
import { BackupFile } from "./file/backup-file.js";
import { withUnpacked } from "./file/stored-forms.js";
import { type OnProgress, progressOf } from "./state-format.js";

export interface Survey {
  readonly backup: BackupDescription;
  /** Undefined for another kind of state. */
  readonly database?: DatabaseContents;
}

/** Reads and checks the whole backup. @throws BackupError */
export function surveyBackup(file: string, onProgress: OnProgress): Promise<Survey> {
  return withUnpacked(file, onProgress, async (path) => {
    const backup = await verifyBackup(path, { onProgress });
    if (backup.store !== undefined) return { backup };
    try {
      return { backup, database: await surveyDatabase(path, onProgress) };
    } catch (error) {
      if (error instanceof NoDatabase) return { backup };
      throw error instanceof BackupError ? error : damagedBackup(path, messageOf(error));
    }
  });
}

/** @throws BackupError */
export async function surveyGroups(
  folder: string,
  groups: readonly GroupId[],
  { onProgress }: ClusterBackupOptions,
): Promise<ReadonlyMap<GroupId, Survey>> {
  const surveys = new Map<GroupId, Survey>();
  for (const id of groups) {
    surveys.set(id, await surveyBackup(groupFile(folder, id), () => {}));
    onProgress?.({ step: "checked", doneGroups: surveys.size, totalGroups: groups.length });
  }
  return surveys;
}

/** Counts the rows in a backup file. @throws NoDatabase for another kind of state, of which it reads only the start */
async function surveyDatabase(path: string, onProgress: OnProgress): Promise<DatabaseContents> {
  const backup = await BackupFile.open(path);
  try {
    const scan = new DatabaseScan();
    for await (const _none of scan.rows(backup.body(progressOf("checked", backup.info, onProgress))));
    return scan.contents;
  } finally {
    await backup.close();
  }
}
