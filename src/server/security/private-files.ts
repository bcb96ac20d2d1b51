// Keeps the other users of the machine away from a node's data and peer token. The group keeps its rights, because sidecars and
// Kubernetes's `fsGroup` rely on them.

import { chmodSync, existsSync, mkdirSync, readdirSync, realpathSync, statSync } from "node:fs";
import { basename, dirname, join, normalize, sep } from "node:path";
import type { Logger } from "../../util/logger.js";
import { AccessConfigInvalid } from "../services/access/access-tokens.js";

const OTHERS = { any: 0o007, read: 0o004, enter: 0o001 };
const PERMISSION_BITS = 0o7777;
const HAS_MODES = process.platform !== "win32";

/** What a node keeps at the top of its data folder, besides its state. See docs/internals/file-formats.md. */
const OWN_NAME =
  /^(log|snapshots|groups|applied|applying|diverged|disk-probe|log-level|local\.token|skipped-entries\.json|(lock|split|refused-split|recovery)-.+)$/;

/**
 * Closes a data folder, also an existing one. If it holds anything else, as `.` does, only the node's entries are closed.
 * @param stateDir the folder of the state, relative to `dataDir`
 * @returns whether other users have lost a right
 */
export function closeToOthers(dataDir: string, stateDir = "state"): boolean {
  if (!HAS_MODES || !allowsOthers(dataDir, OTHERS.any)) return false;
  const [stateName] = normalize(stateDir).split(sep);
  const names = readdirSync(dataDir);
  const own = names.filter((name) => name === stateName || OWN_NAME.test(name));
  if (own.length === names.length && tryToClose(dataDir)) return true;
  return own.map((name) => tryToClose(join(dataDir, name))).includes(true);
}

/** Closes the node's entries that are links to somewhere else, such as a log on a disk of its own. */
export function closeOutlyingEntries(dataDir: string): void {
  for (const name of readdirSync(dataDir))
    if (OWN_NAME.test(name)) closeOutlying(dataDir, join(dataDir, name));
}

/**
 * Closes a path if a link or `..` leads it out of the data folder, whose permissions then do not cover it. A folder around the
 * data stays open, because others may share it.
 * @param create whether to create a missing folder, which its owner would otherwise create later, open to all
 */
export function closeOutlying(dataDir: string, path: string, { create = false } = {}): void {
  if (!HAS_MODES) return;
  try {
    const [root, real] = [realFolder(dataDir), realFolder(path)];
    if (real.startsWith(root) || root.startsWith(real)) return;
    if (create) mkdirSync(path, { recursive: true });
    tryToClose(path);
  } catch {
    // Whoever uses the path reports why it is not accessible.
  }
}

/** Resolves the links in a path whose end may not exist yet. The result ends with a separator. */
function realFolder(path: string): string {
  if (existsSync(path)) return join(realpathSync.native(path), sep);
  return join(realFolder(dirname(path)), basename(path), sep);
}

function tryToClose(path: string): boolean {
  try {
    if (!allowsOthers(path, OTHERS.any)) return false;
    chmodSync(path, statSync(path).mode & PERMISSION_BITS & ~OTHERS.any);
    return true;
  } catch {
    // It belongs to another user, as the root of a volume may, or its file system has no permissions.
    return false;
  }
}

/**
 * Unlike the token file, which holds hashes, the peer token file holds a secret that any reader can use.
 * @throws AccessConfigInvalid if every user can read it
 */
export function requirePrivatePeerToken(path: string, logger: Logger): void {
  if (!HAS_MODES || !allowsOthers(path, OTHERS.read) || !isReachableByOthers(dirname(realpathSync(path))))
    return;
  const problem = "every user of this host can read the peer token";
  // Containers get their secrets with this mode by default. They cannot change it, and usually have no other users.
  if (isMountedReadOnly(path))
    logger.warn({ file: path, needsAction: true }, `${problem}: restrict the permissions of its file`);
  else throw new AccessConfigInvalid(`${problem}: run \`chmod o-r ${path}\``);
}

function allowsOthers(path: string, rights: number): boolean {
  return (statSync(path).mode & rights) !== 0;
}

function isReachableByOthers(folder: string): boolean {
  const parent = dirname(folder);
  return allowsOthers(folder, OTHERS.enter) && (parent === folder || isReachableByOthers(parent));
}

/** Sets the mode that the file has. Unlike `access` and `open`, `chmod` reports a read-only mount before a lack of permission. */
function isMountedReadOnly(path: string): boolean {
  try {
    chmodSync(path, statSync(path).mode & PERMISSION_BITS);
    return false;
  } catch (error) {
    return error instanceof Error && "code" in error && error.code === "EROFS";
  }
}
