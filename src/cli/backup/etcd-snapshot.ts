// The lines that the `snapshot` commands print about a snapshot of etcd.

import type { BackupDescription } from "../../admin/backup/backups.js";

/** Lists what a restore cannot carry over. Empty for any other backup. */
export function etcdNotes({ etcd }: BackupDescription): readonly string[] {
  const { obstacles = [], notes = [] } = etcd ?? {};
  return [...obstacles.map((text) => `cannot be restored: ${text}`), ...notes.map((text) => `note: ${text}`)];
}

/** Returns undefined for any other backup. */
export function etcdStatusLines(backup: BackupDescription): readonly string[] | undefined {
  const { etcd, store, index, sizeBytes } = backup;
  if (etcd === undefined || store === undefined) return undefined;
  const { version, leases, users, roles, authEnabled, compactedRevision, hasChecksum } = etcd;
  return [
    `source    etcd ${version || "of an unknown version"}`,
    `as of     entry ${index}, revision ${store.revision}`,
    `holds     ${store.keys} keys, ${leases} leases, ${users} users, ${roles} roles`,
    `auth      ${authEnabled ? "enabled" : "disabled"}`,
    `history   from revision ${compactedRevision + 1n}`,
    `body      ${sizeBytes} bytes, ${hasChecksum ? "with" : "without"} SHA-256`,
    ...etcdNotes(backup),
  ];
}

/** Adds to the notes what the restore means for clients. */
export function etcdRestoreAdvice(
  backup: BackupDescription,
  { outdated = false }: { readonly outdated?: boolean },
): readonly string[] {
  if (backup.etcd === undefined) return [];
  const advice = outdated
    ? "note: revisions are skipped and the history is not carried over: watches fail with `compacted`, and leases cannot be renewed"
    : "note: revisions continue exactly after this snapshot, which is only right if etcd has served no client since (otherwise: --outdated)";
  return [...etcdNotes(backup), advice];
}
