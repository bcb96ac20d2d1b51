// Replaces the files and the network around the production `HostedGroups`, so that it opens and deletes simulated replicas.

import type { GroupBootstrap } from "../../../../src/server/group/group-startup.js";
import type { HostedProcess } from "./hosted-process.js";
import type { OpenReplica } from "./replica.js";

/** The simulated process is passed in place of its data folder's path. */
type DataDir = HostedProcess;

export function openGroup(
  { options }: { readonly options: { readonly dataDir: DataDir } },
  id: bigint,
  _plan: unknown,
  begin: GroupBootstrap,
): Promise<OpenReplica> {
  return options.dataDir.replicaOf(id).open(begin);
}

const folders = new Map<string, () => Promise<void>>();

export function groupFolder(dataDir: DataDir, id: bigint): string {
  const replica = dataDir.replicaOf(id);
  folders.set(replica.host.dir, () => replica.deleteFiles());
  return replica.host.dir;
}

export async function groupsWithFolder(dataDir: DataDir): Promise<readonly bigint[]> {
  return dataDir.replicas.map(({ groupId }) => groupId);
}

export async function rm(folder: string): Promise<void> {
  await folders.get(folder)?.();
}

/** Deletions on a simulated disk are durable without a flush of their folder. */
export function existsSync(): boolean {
  return false;
}

export function shutdownGraceMs(): number {
  return 0;
}

/** A simulation has a fixed slot for each group. */
export function childIdOf(parent: bigint): bigint {
  return parent + 1n;
}
