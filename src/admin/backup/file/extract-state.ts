// Copies the state machine's own bytes out of a backup, which has idempotency keys before them and a description after them.

import { open } from "node:fs/promises";
import { resolve } from "node:path";
import { machineChunks } from "../../../raft/runtime/receipts/receipt-section.js";
import { writeAtomically } from "../../../server/files/atomic-write.js";
import { flushHandle } from "../../../util/flush-handle.js";
import { asUnwritable } from "../backup-error.js";
import { type OnProgress, progressOf } from "../state-format.js";
import { BackupFile } from "./backup-file.js";
import { writeExclusively } from "./exclusive-write.js";
import { requireNoFile } from "./save-backup.js";
import { withUnpacked } from "./stored-forms.js";

export interface ExtractOptions {
  readonly overwrite: boolean;
  readonly onProgress: OnProgress;
}

/**
 * Returns the size of the new file, which gets its name only when the backup's checksum has matched.
 * @throws BackupError
 */
export async function extractState(backup: string, target: string, options: ExtractOptions): Promise<number> {
  const { overwrite, onProgress } = options;
  const file = resolve(target);
  const temporary = `${file}.partial`;
  const write = (): Promise<number> =>
    withUnpacked(backup, onProgress, (path) => copyState(path, temporary, onProgress));
  try {
    if (!overwrite) await requireNoFile(file);
    return await writeExclusively(temporary, () => writeAtomically(file, write, { temporary }));
  } catch (error) {
    throw asUnwritable(error);
  }
}

async function copyState(path: string, target: string, onProgress: OnProgress): Promise<number> {
  const backup = await BackupFile.open(path);
  try {
    const handle = await open(target, "w", 0o600);
    try {
      for await (const chunk of machineChunks(backup.body(progressOf("copied", backup.info, onProgress))))
        await handle.writeFile(chunk);
      await flushHandle(handle);
      return (await handle.stat()).size;
    } finally {
      await handle.close();
    }
  } finally {
    await backup.close();
  }
}
