// Opens the LMDB file of a user's state machine. A script can load that class too, so the lock of the node's folder protects nothing.

import { existsSync, realpathSync } from "node:fs";
import { resolve } from "node:path";
import { FolderLock } from "../folder-lock.js";
import { makeFolder } from "../storage-files.js";
import { withPrivateLock } from "./private-lock.js";

/** Each file has a folder of its own for the lock, because its neighbours may be the log or other such files. */
const CLAIMS_ENDING = "-claims";
/** It differs from that of the files which a node opens itself, because those have no such folder to refuse a second opener. */
const LINK_ENDING = "-owner";

/**
 * Opens an LMDB file so that no other opener can undo its commits. A second call is refused, in any process, until the result is closed
 * or its process has ended. Other programs may still open the file with plain lmdb and `readOnly`, but its pages can change while they
 * read. The file and its folder are created if they do not exist.
 *
 * @param open must open the path that it receives synchronously, as a file: `(path) => open({ path, noSubdir: true })`
 * @throws StorageFault `locked`
 */
export async function openExclusively<Environment extends { close(): Promise<void> }>(
  file: string,
  open: (path: string) => Environment,
): Promise<Environment> {
  // A link to the file must lead to the same lock.
  const real = existsSync(file) ? realpathSync(file) : resolve(file);
  const claims = real + CLAIMS_ENDING;
  makeFolder(claims);
  const lock = await FolderLock.acquire(claims);
  try {
    const environment = withPrivateLock(real, open, LINK_ENDING);
    if (environment instanceof Promise)
      throw new TypeError("open must return the environment synchronously, not a promise");
    const close = environment.close.bind(environment);
    environment.close = () => close().finally(() => lock.release());
    return environment;
  } catch (error) {
    await lock.release();
    throw error;
  }
}
