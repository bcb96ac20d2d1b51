// The options with which a node starts on a folder or a backup that a release has written.

import { join } from "node:path";
import { restoreBackup, restoreClusterBackup } from "../../../src/index.js";
import { ANY_PORT, quickOptions } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { type Release, releasedFolder } from "./released-folders.js";

const { callBudget, tickIntervalMs, shutdownGraceMs, logger } = quickOptions([ANY_PORT]);
export const QUIET = { shutdownGraceMs, logger };
export const GROUP = { callBudget, tickIntervalMs };

export interface Place {
  readonly dataDir: string;
  readonly clusterId: string;
}

export async function folderOf(release: Release, name: string): Promise<Place> {
  return { dataDir: releasedFolder(release, name), clusterId: "typed" };
}

export async function restored(release: Release, name: string): Promise<Place> {
  const place = { dataDir: join(temporaryFolder(), "node"), clusterId: "restored" };
  const restore = name.startsWith("group") ? restoreClusterBackup : restoreBackup;
  const members = [{ id: 1, address: "127.0.0.1:7001" }];
  await restore(releasedFolder(release, `${name}.backup`), { ...place, id: 1, members });
  return place;
}

export const SOURCES = [
  { source: "folder", open: folderOf, hasLastWrite: true },
  { source: "backup", open: restored, hasLastWrite: false },
];
