// Corrects an outdated protobuf-es in the program around the node. If the program pins one, package managers install a second copy
// for this package without a word.

import { existsSync } from "node:fs";
import { createRequire } from "node:module";
import { messageOf } from "../thrown.js";
import { keepByteOrderMarks } from "./byte-order-mark.js";

const WIRE = "@bufbuild/protobuf/wire";
const COMMONJS_FOLDER = /(?<=[\\/]dist[\\/])(cjs|commonjs)(?=[\\/]wire[\\/])/;

const correctedPrograms = new Set<string>();

/**
 * @param program the path of the main script
 * @throws Error if the program has a copy that cannot be corrected
 */
export function correctOutdatedProtobuf(program = process.argv[1]): void {
  if (program === undefined || correctedPrograms.has(program)) return;
  for (const build of buildsOfOwnCopy(program)) {
    try {
      keepByteOrderMarks(createRequire(build)(build));
    } catch (cause) {
      throw new Error(
        `your program's own @bufbuild/protobuf may drop U+FEFF from the start of a string, and could not be corrected (${messageOf(cause)}): ` +
          "raise it to 2.17, and run `npm dedupe`",
        { cause },
      );
    }
  }
  correctedPrograms.add(program);
}

/** A copy has one build for `require` and one for `import`. */
function buildsOfOwnCopy(program: string): string[] {
  try {
    const ofPackage = createRequire(import.meta.url);
    // A command in `node_modules/.bin` is a link, and imports from where that leads.
    const file = createRequire(ofPackage.resolve(program)).resolve(WIRE);
    if (file === ofPackage.resolve(WIRE)) return [];
    return [file, file.replace(COMMONJS_FOLDER, "esm")].filter((build) => existsSync(build));
  } catch {
    // The program has no copy, or is bundled.
    return [];
  }
}
