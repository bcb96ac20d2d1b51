// Finds and verifies the backup of one group, and reads the state that the group is restored with.

import { statSync } from "node:fs";
import type { GroupId } from "../../../raft/core/types.js";
import { crc32 } from "../../../util/checksum.js";
import { usage } from "../backup-error.js";
import type { RestoreOptions } from "../backups.js";
import { isEtcdSnapshot } from "../etcd/etcd-import.js";
import { BackupFile } from "../file/backup-file.js";
import { absoluteName, withUnpacked } from "../file/stored-forms.js";
import { verifyBody } from "../file/verify-backup.js";
import type { BackupBody, StateFormat } from "../state-format.js";
import { storeFormat } from "../store-format.js";
import { groupFile, readManifest, requireComplete, requireListedFile } from "./manifest.js";

/**
 * @param backup the backup of one group, or the folder of a backup of many
 * @param source the group to take from a folder, and whether the caller has asked for it explicitly
 * @throws BackupError
 */
export async function withGroupState<T>(
  backup: string,
  { group, isNamed }: { readonly group: GroupId; readonly isNamed: boolean },
  { restoredBefore, onProgress = () => {} }: Pick<RestoreOptions, "onProgress" | "restoredBefore">,
  work: (state: BackupBody) => Promise<T>,
): Promise<T> {
  backup = absoluteName(backup);
  const format = storeFormat(restoredBefore);
  const isFolder = statSync(backup, { throwIfNoEntry: false })?.isDirectory() === true;
  const manifest = isFolder ? requireComplete(backup, await readManifest(backup)) : undefined;
  if (manifest === undefined && isNamed)
    throw usage(`${backup} is not a backup of many groups: omit fromGroup (--from-group)`);
  if (manifest?.groups.has(group) === false) throw usage(`${backup} has no group ${group}`);
  return withUnpacked(isFolder ? groupFile(backup, group) : backup, onProgress, async (path) => {
    if (await isEtcdSnapshot(path))
      throw usage(`${backup} is a snapshot of etcd: restore it into a new cluster`);
    const file = await BackupFile.open(path);
    try {
      if (manifest !== undefined) requireListedFile(backup, manifest, group, file.info.checksum);
      const { contents } = await verifyBody(file, format, onProgress);
      return await work(contents === undefined ? file : await restoredState(file, format));
    } finally {
      await file.close();
    }
  });
}

/** A restore changes the state of the store, and with it its size and checksum. */
async function restoredState(file: BackupBody, format: StateFormat<unknown>): Promise<BackupBody> {
  const body: BackupBody["body"] = (onProgress) => format.restoredBody(file.body(onProgress));
  let checksum = 0;
  let sizeBytes = 0n;
  for await (const chunk of body()) {
    checksum = crc32(chunk, checksum);
    sizeBytes += BigInt(chunk.length);
  }
  return { path: file.path, info: { ...file.info, checksum, sizeBytes }, body };
}
