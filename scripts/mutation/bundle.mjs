// Bundles all tests of a part with its mutated code into one script, in which each test file is a function.

import { readFileSync } from "node:fs";
import { dirname, join, relative, sep } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { build } from "esbuild";

const TEST_API = join(dirname(fileURLToPath(import.meta.url)), "test-api.mjs");

/**
 * @param root the project root
 * @param sourceFiles paths relative to the root
 * @param testFiles paths relative to the root
 * @param contents replacement file contents, by path relative to the root
 * @returns CommonJS code that exports `loadSources`, `files` (functions by path) and `collect` (see test-api.mjs)
 */
export async function bundleTests(root, sourceFiles, testFiles, contents) {
  const loads = testFiles.map((file) => `${JSON.stringify(file)}: () => require("./${file}"),`);
  const sources = sourceFiles.map((file) => `require("./${file}");`);
  const { outputFiles } = await build({
    stdin: {
      contents: [
        `exports.collect = require("vitest").collect;`,
        `exports.loadSources = () => {\n${sources.join("\n")}\n};`,
        `exports.files = {\n${loads.join("\n")}\n};`,
      ].join("\n"),
      resolveDir: root,
    },
    bundle: true,
    write: false,
    platform: "node",
    format: "cjs",
    target: "node26",
    logLevel: "error",
    plugins: [{ name: "mutation", setup: (plugin) => replaceFiles(plugin, root, contents) }],
  });
  return outputFiles[0].text;
}

function replaceFiles(plugin, root, contents) {
  plugin.onResolve({ filter: /^vitest$/ }, () => ({ path: TEST_API }));
  // Third-party code is loaded once, not for every mutant.
  plugin.onResolve(
    { filter: /^(@vitest|@sinonjs|@bufbuild|@connectrpc|fast-check|zod|lmdb$)/ },
    ({ path }) => ({
      path,
      external: true,
    }),
  );
  plugin.onLoad({ filter: /\.ts$/ }, ({ path }) => {
    const file = relative(root, path).split(sep).join("/");
    const code = contents.get(file) ?? readFileSync(path, "utf8");
    return {
      loader: "ts",
      contents: code
        .replaceAll("import.meta.url", JSON.stringify(pathToFileURL(path).href))
        .replaceAll("import.meta.dirname", JSON.stringify(dirname(path))),
    };
  });
}
