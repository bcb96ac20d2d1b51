// Writes an export so that a part of it cannot be taken for the whole.

import { statSync } from "node:fs";
import { resolve } from "node:path";
import { writeExclusively } from "../../../admin/backup/file/exclusive-write.js";
import { writeAndFlush, writeAtomically } from "../../../server/files/atomic-write.js";
import { CommandError, ExitStatus, usage } from "../../exit-status.js";
import type { Output } from "../../output.js";

const END_OF_ROW = "}\n";

/**
 * Holds back the end of the latest row until more follows, or the export is complete. However the process ends, `jq` and `import`
 * refuse what it has left behind.
 */
export async function printExport(texts: AsyncIterable<string>, output: Output): Promise<void> {
  let held = "";
  for await (const text of texts) {
    if (process.stdout.isTTY) for (const line of text.trimEnd().split("\n")) output.line(line);
    else {
      output.bytes(Buffer.from(held + text.slice(0, -END_OF_ROW.length)));
      held = END_OF_ROW;
    }
    await output.drained?.();
  }
  if (held !== "") output.bytes(Buffer.from(held));
}

/** @throws CommandError unless the file may be written */
export function requireTarget(file: string, overwrite: boolean): void {
  const existing = statSync(file, { throwIfNoEntry: false });
  if (existing === undefined) return;
  if (!existing.isFile()) throw usage(`${file} is not a regular file: name one, or omit --output`);
  if (!overwrite)
    throw new CommandError(
      ExitStatus.failed,
      `${file} already exists: choose another name, or pass --overwrite`,
      "fileExists",
    );
}

/** The file gets its name only when it is complete and on disk. */
export async function saveExport(
  texts: AsyncIterable<string>,
  name: string,
  overwrite: boolean,
): Promise<void> {
  const file = resolve(name);
  const partial = `${file}.partial`;
  const write = async (): Promise<void> => {
    await writeAndFlush(partial, texts, 0o600);
    requireTarget(name, overwrite);
  };
  try {
    await writeExclusively(partial, () => writeAtomically(file, write, { temporary: partial }));
  } catch (error) {
    if (!(error instanceof Error && "syscall" in error)) throw error;
    throw new CommandError(ExitStatus.failed, `${name} cannot be written: ${error.message}`, "unwritable");
  }
}
