// Corrects an outdated protobuf-es in the program around the node. Before 2.17, it drops U+FEFF from the start of a string, so nodes
// would read different keys from the same log entry. If the program pins one, package managers install a second copy for this
// package without a word.

import { existsSync } from "node:fs";
import { createRequire } from "node:module";
import type * as Wire from "@bufbuild/protobuf/wire";
import { messageOf } from "../thrown.js";

const WIRE = "@bufbuild/protobuf/wire";
const COMMONJS_FOLDER = /(?<=[\\/]dist[\\/])(cjs|commonjs)(?=[\\/]wire[\\/])/;

const correctedPrograms = new Set<string>();

/**
 * @param program the path of the main script
 * @throws Error if the program has a copy that cannot be corrected
 */
export function correctOutdatedProtobuf(program = process.argv[1]): void {
  if (program === undefined || correctedPrograms.has(program)) return;
  const file = ownCopyOf(program);
  try {
    if (file !== undefined) correctCopy(file);
  } catch (cause) {
    throw new Error(
      `your program's own @bufbuild/protobuf may drop U+FEFF from the start of a string, and could not be corrected (${messageOf(cause)}): ` +
        "raise it to 2.17, and run `npm dedupe`",
      { cause },
    );
  }
  correctedPrograms.add(program);
}

/** A copy has one build for `require` and one for `import`. Jest cannot load the second, so it is touched only in an outdated copy. */
function correctCopy(commonJsFile: string): void {
  const load = createRequire(commonJsFile);
  if (!dropsByteOrderMarks(load(commonJsFile))) return;
  const moduleFile = commonJsFile.replace(COMMONJS_FOLDER, "esm");
  // The build that shows the fault comes last, so that a start after a failure tries again.
  if (existsSync(moduleFile)) correctBuild(load(moduleFile));
  correctBuild(load(commonJsFile));
}

function dropsByteOrderMarks(wire: typeof Wire): boolean {
  return wire.getTextEncoding().decodeUtf8(Buffer.from("\ufeff")) === "";
}

function correctBuild(wire: typeof Wire): void {
  const lenient = new TextDecoder("utf-8", { ignoreBOM: true });
  const strict = new TextDecoder("utf-8", { ignoreBOM: true, fatal: true });
  wire.configureTextEncoding({
    ...wire.getTextEncoding(),
    decodeUtf8: (bytes, isStrict) => (isStrict === true ? strict : lenient).decode(bytes),
  });
}

function ownCopyOf(program: string): string | undefined {
  try {
    const ofPackage = createRequire(import.meta.url);
    // A command in `node_modules/.bin` is a link, and imports from where that leads.
    const file = createRequire(ofPackage.resolve(program)).resolve(WIRE);
    return file === ofPackage.resolve(WIRE) ? undefined : file;
  } catch {
    // The program has no copy, or is bundled.
    return undefined;
  }
}
