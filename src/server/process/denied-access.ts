// Explains why a node may not use its files. Usually a command such as a restore was run with sudo, so they belong to root.

import { readdirSync, statSync } from "node:fs";
import { constants } from "node:os";
import { dirname, join, relative } from "node:path";
import { StorageFault } from "../../raft/storage/storage-fault.js";

/** Names the owner and the remedy if access to the data folder was denied because of another user's file. The code stays. */
export function explainDeniedAccess(error: unknown, dataDir: string): unknown {
  const cause = error instanceof StorageFault ? error.cause : error;
  const uid = process.geteuid?.();
  const foreign = suspects(cause, dataDir).find(({ owner }) => owner !== uid);
  if (uid === undefined || foreign === undefined) return error;
  const { file, owner } = foreign;
  const problem = `it belongs to ${owner === 0 ? "root" : `user ${owner}`}, but the node runs as user ${uid}`;
  const quoted = `'${dataDir.replaceAll("'", "'\\''")}'`;
  const remedy = isWithin(file, dataDir)
    ? `run \`sudo chown -R ${uid}:${process.getegid?.()} ${quoted}\`, and run commands that write to the folder as that user`
    : `give that user access to it, or choose a data folder other than ${dataDir}`;
  if (error instanceof StorageFault) return new StorageFault(error.code, { file, problem, remedy, cause });
  const denied = new Error(`EACCES: ${file}: ${problem}; ${remedy}`, { cause });
  return Object.assign(denied, cause, { code: "EACCES" });
}

interface OwnedFile {
  readonly file: string;
  readonly owner: number;
}

/** Returns the files that may have caused the error. */
function suspects(error: unknown, dataDir: string): OwnedFile[] {
  if (!(error instanceof Error && "code" in error)) return [];
  if (error.code === "EACCES" && "path" in error && typeof error.path === "string") {
    const isOurs = isWithin(error.path, dataDir) || isWithin(dataDir, error.path);
    return isOurs ? [nearestReachable(error.path)] : [];
  }
  // lmdb reports only the number of the error.
  return error.code === constants.errno.EACCES ? lmdbFilesIn(dataDir).map(nearestReachable) : [];
}

function lmdbFilesIn(folder: string): string[] {
  try {
    return readdirSync(folder, { withFileTypes: true }).flatMap((entry) => {
      const path = join(folder, entry.name);
      if (entry.isDirectory()) return lmdbFilesIn(path);
      return entry.name.includes(".mdb") ? [path] : [];
    });
  } catch {
    return [];
  }
}

function nearestReachable(file: string): OwnedFile {
  try {
    return { file, owner: statSync(file).uid };
  } catch {
    return nearestReachable(dirname(file));
  }
}

function isWithin(path: string, folder: string): boolean {
  return !/^\.\.(\/|$)/.test(relative(folder, path));
}
