// Finds an outdated protobuf-es in the program around the node. If the program pins one, package managers install a second copy
// for this package without a word, and `keepByteOrderMarks` corrects only that copy.

import { createRequire } from "node:module";
import type { Logger } from "../logger.js";
import { dropsByteOrderMarks } from "./byte-order-mark.js";

const WIRE = "@bufbuild/protobuf/wire";
const OUTDATED =
  "your program has its own outdated @bufbuild/protobuf, which drops U+FEFF from the start of a string, so nodes that decode " +
  "commands with it can diverge: raise it to 2.17 and Connect to 2.1.2, and run `npm dedupe`";

const checkedPrograms = new Set<string>();

/**
 * Warns once for each program. It does not refuse, because the copy may belong to a tool or another library.
 * @param program the path of the main script
 */
export function warnOfOutdatedProtobuf(logger: Logger, program = process.argv[1]): void {
  if (program === undefined || checkedPrograms.has(program)) return;
  checkedPrograms.add(program);
  const file = outdatedCopyOf(program);
  if (file !== undefined) logger.warn({ file, needsAction: true }, OUTDATED);
}

function outdatedCopyOf(program: string): string | undefined {
  try {
    const ofPackage = createRequire(import.meta.url);
    // A command in `node_modules/.bin` is a link, and imports from where that leads.
    const ofProgram = createRequire(ofPackage.resolve(program));
    const file = ofProgram.resolve(WIRE);
    if (file === ofPackage.resolve(WIRE)) return undefined;
    return dropsByteOrderMarks(ofProgram(file).getTextEncoding()) ? file : undefined;
  } catch {
    // The program has no copy, or is bundled.
    return undefined;
  }
}
