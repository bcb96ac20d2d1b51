// Makes the caller of a restore say what it is for. A backup cannot know whether it replaces its cluster, or how often that was restored
// since. A wrong guess would send the cluster's clients to a copy, or issue the same fencing tokens twice.

import { usage } from "./backup-error.js";

interface Purpose {
  readonly rehearsal?: boolean | undefined;
  readonly restoredBefore?: number | undefined;
  readonly dryRun?: boolean | undefined;
}

/** @throws BackupError `usage` */
export function requirePurpose({ rehearsal, restoredBefore, dryRun }: Purpose): void {
  if (rehearsal === true || restoredBefore !== undefined || dryRun === true) return;
  throw usage(
    "say what this restore is for. For a copy, pass --rehearsal (rehearsal: true). To replace the cluster, so that its clients switch " +
      "to the new one, pass the number of restores and recoveries since this backup was taken, as in --restored-before 0 (restoredBefore: 0)",
  );
}

/** The same for one group, whose restore into a running cluster is never a rehearsal. @throws BackupError `usage` */
export function requireRestoreCount({ restoredBefore, dryRun }: Purpose): void {
  if (restoredBefore !== undefined || dryRun === true) return;
  throw usage(
    "pass the number of times that this group was restored or recovered since the backup was taken, as in --restored-before 0 (restoredBefore: 0), " +
      "so that no fencing token is issued twice",
  );
}
