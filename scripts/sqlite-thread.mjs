// Puts the code of SqliteStateMachine's worker thread into a string. It then survives our bundles, and those of a user's program.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { bundle, withSourcePaths } from "./bundles.mjs";

/** @param {string} root the project root, with the compiler's output in dist/ */
export async function inlineSqliteThread(root) {
  const { outputFiles } = await bundle(root, {
    entryPoints: ["dist/sqlite/thread/main.js"],
    tsconfigRaw: {},
    format: "cjs",
  });
  // The CommonJS copy rewrites `instanceof Error` even in a string, and the thread would lack the name that it puts there.
  const code = withSourcePaths(outputFiles[0].text).replaceAll("instanceof Error", "instanceof (Error)");
  writeFileSync(
    join(root, "dist/sqlite/thread/source.js"),
    `export const THREAD_SOURCE = ${JSON.stringify(code)};\n`,
  );
}
