// Refuses a state that was written for another cluster or group, with the name of its file, before anything else reads it.

import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import { adviceOf, remedy } from "../../raft/remedies/remedy.js";
import { foreignState } from "../../raft/runtime/identity.js";
import type { StateOwner } from "../../raft/runtime/ports/machine-hooks.js";
import { StorageFault } from "../../raft/storage/storage-fault.js";

/** @throws StorageFault `foreignCluster` */
export async function requireOwnState(
  dataDir: string,
  file: string,
  found: StateOwner | undefined,
  owner: StateOwner,
): Promise<void> {
  const problem = await foreignState(found, owner, () => formerClusterIds(dataDir));
  if (problem === undefined) return;
  throw new StorageFault("foreignCluster", { file, problem, remedy: adviceOf(remedy("foreignState")) });
}

/** Lists the audit files that `recover` has left in a data folder. */
export async function recoveryAudits(dataDir: string): Promise<string[]> {
  return (await readdir(dataDir)).filter((name) => /^recovery-.*\.json$/.test(name));
}

/** Returns the ids that the cluster had before its recoveries. */
export async function formerClusterIds(dataDir: string): Promise<string[]> {
  const ids: string[] = [];
  for (const name of await recoveryAudits(dataDir)) {
    const text = await readFile(join(dataDir, name), "utf8");
    try {
      const audit: { readonly before?: { readonly clusterId?: unknown } } = JSON.parse(text);
      if (typeof audit.before?.clusterId === "string") ids.push(audit.before.clusterId);
    } catch {
      // A damaged file proves nothing.
    }
  }
  return ids;
}
