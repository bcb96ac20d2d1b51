// Opens the state that an export reads. A running cluster takes a snapshot, as for a backup, so both sources are one consistent state.

import { statSync } from "node:fs";
import { type BackupClient, snapshotSourceOf, verifyBackup } from "../../../admin/backup/backups.js";
import {
  groupFile,
  readManifest,
  requireComplete,
  requireListedFile,
} from "../../../admin/backup/cluster/manifest.js";
import { NoDatabase } from "../../../admin/backup/database-rows.js";
import { BackupFile } from "../../../admin/backup/file/backup-file.js";
import { withUnpacked } from "../../../admin/backup/file/stored-forms.js";
import type { OnProgress } from "../../../admin/backup/state-format.js";
import { someOf } from "../../../admin/diagnosis/group-view.js";
import type { GroupId } from "../../../raft/core/types.js";
import { usage } from "../../exit-status.js";

/** Yields the body of a snapshot, and ends normally only if its checksum matches. */
export type ReadBody = (signal: AbortSignal | undefined) => AsyncIterable<Uint8Array>;

export function clusterBody(
  client: BackupClient,
  { from, deadlineMs }: { readonly from?: string; readonly deadlineMs: number },
): ReadBody {
  return async function* (signal) {
    const source = await snapshotSourceOf(client, { endpoint: from, deadlineMs, signal });
    for await (const part of source.download()) if (part.kind === "body") yield part.data;
  };
}

/**
 * Verifies a backup before it calls `work`, so that no row of a damaged one is exported.
 * @param name a file, a folder with many groups, or `-` for standard input
 * @throws BackupError, NoDatabase
 */
export async function withBackupBody<T>(
  name: string,
  group: GroupId | undefined,
  onProgress: OnProgress,
  work: (read: ReadBody) => Promise<T>,
): Promise<T> {
  const { file, requireChecksum } = await selectFile(name, group);
  return withUnpacked(file, onProgress, async (path) => {
    const { checksum, store } = await verifyBackup(path, { onProgress });
    requireChecksum?.(checksum);
    if (store !== undefined) throw new NoDatabase();
    const backup = await BackupFile.open(path);
    try {
      return await work(() => backup.body());
    } finally {
      await backup.close();
    }
  });
}

async function selectFile(
  name: string,
  group: GroupId | undefined,
): Promise<{ readonly file: string; requireChecksum?(checksum: number): void }> {
  if (statSync(name, { throwIfNoEntry: false })?.isDirectory() !== true) {
    if (group === undefined) return { file: name };
    throw usage("--group needs the folder of a backup of many groups: omit it for a file");
  }
  const manifest = requireComplete(name, await readManifest(name));
  const groups = [...manifest.groups.keys()];
  const id = group ?? (groups.length === 1 ? groups[0] : undefined);
  if (id === undefined || !groups.includes(id))
    throw usage(`${name} has the groups ${someOf(groups)}: choose one with --group`);
  return {
    file: groupFile(name, id),
    requireChecksum: (checksum) => requireListedFile(name, manifest, id, checksum),
  };
}
