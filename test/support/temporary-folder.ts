// Temporary folders that are removed when their test ends.

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { onTestFinished } from "vitest";

/** Pass `afterAll` to keep the folder for all tests of a file. */
export function temporaryFolder(onEnd: (remove: () => void) => void = onTestFinished): string {
  const folder = mkdtempSync(join(tmpdir(), "raft-node-test-"));
  onEnd(() => {
    try {
      rmSync(folder, { recursive: true, force: true, maxRetries: 10 });
    } catch (error) {
      // LMDB's files stay open after a failed write, and Windows cannot delete them.
      if (process.platform !== "win32") throw error;
    }
  });
  return folder;
}

/** Changes the working directory until the test ends. */
export function inFolder(folder: string): void {
  const before = process.cwd();
  process.chdir(folder);
  onTestFinished(() => process.chdir(before));
}
