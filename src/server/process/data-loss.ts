// Records the proof that a data folder has lost data that its groups rely on. Only some peers can tell, and they may be down at
// the next start, so the folder itself must remember.

import { readFileSync, statSync, writeFileSync } from "node:fs";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import type { DataLossDetected } from "../../raft/runtime/errors.js";
import { isMissing, syncFolder } from "../../raft/storage/storage-files.js";
import type { Logger } from "../../util/logger.js";
import { logFolder } from "./host-folder.js";
import { SUSPENSION_FILE } from "./peers/suspension.js";

function fileOf(dataDir: string): string {
  return join(logFolder(dataDir), "data-loss");
}

/** Returns how the loss was detected, or undefined if none was. */
export function readDataLoss(dataDir: string): string | undefined {
  const file = fileOf(dataDir);
  return isMissing(file) ? undefined : readFileSync(file, "utf8").trim() || "an earlier run has detected it";
}

/** Whether a loss is proven, or a peer's report of one has not been overruled. */
export function mayHaveLostData(dataDir: string): boolean {
  const suspension = join(logFolder(dataDir), SUSPENSION_FILE);
  return readDataLoss(dataDir) !== undefined || (!isMissing(suspension) && statSync(suspension).size > 0);
}

/** Writes synchronously, so that no group votes meanwhile, and a program that exits on the error finds it recorded. */
export function recordDataLoss(dataDir: string, { problem }: DataLossDetected, logger: Logger): void {
  const logFailure = (error: unknown): void =>
    logger.error(
      { error },
      "the data loss could not be recorded: do not start the node with this folder again",
    );
  try {
    if (readDataLoss(dataDir) !== undefined) return;
    writeFileSync(fileOf(dataDir), `${problem}\n`, { flush: true });
    syncFolder(logFolder(dataDir)).catch(logFailure);
  } catch (error) {
    logFailure(error);
  }
}

/** Call this only when no other node relies on the folder any more. */
export async function forgetDataLoss(dataDir: string): Promise<void> {
  await rm(fileOf(dataDir), { force: true });
  await rm(join(logFolder(dataDir), SUSPENSION_FILE), { force: true });
}
