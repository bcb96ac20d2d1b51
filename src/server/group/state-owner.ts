// Refuses a state that was written for another cluster or group. Its index may well fit this group's log, and the replica would
// then serve foreign data.

import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import { adviceOf, remedy } from "../../raft/remedies/remedy.js";
import type { StateOwner } from "../../raft/runtime/ports.js";
import { StorageFault } from "../../raft/storage/storage-fault.js";

/** Lists the audit files that `recover` has left in a data folder. */
export async function recoveryAudits(dataDir: string): Promise<string[]> {
  return (await readdir(dataDir)).filter((name) => /^recovery-.*\.json$/.test(name));
}

/**
 * @param found undefined for a new state, a restored backup, or a file of an earlier version. Such a state is accepted.
 * @throws StorageFault `foreignCluster`
 */
export async function requireOwnState(
  dataDir: string,
  file: string,
  found: StateOwner | undefined,
  { clusterId, groupId }: StateOwner,
): Promise<void> {
  if (found === undefined) return;
  if (
    found.groupId === groupId &&
    (found.clusterId === clusterId || (await wasRenamed(dataDir, found.clusterId)))
  )
    return;
  throw new StorageFault("foreignCluster", {
    file,
    problem: `the state belongs to group ${found.groupId} of cluster "${found.clusterId}", this replica to group ${groupId} of cluster "${clusterId}"`,
    remedy: adviceOf(remedy("foreignState")),
  });
}

/** `recover` can give a cluster a new id, but cannot open the states of its groups. */
async function wasRenamed(dataDir: string, formerId: string): Promise<boolean> {
  for (const name of await recoveryAudits(dataDir)) {
    const text = await readFile(join(dataDir, name), "utf8");
    try {
      const audit: { readonly before?: { readonly clusterId?: unknown } } = JSON.parse(text);
      if (audit.before?.clusterId === formerId) return true;
    } catch {
      // A damaged file proves nothing.
    }
  }
  return false;
}
