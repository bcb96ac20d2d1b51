import { dirname, join } from "node:path";
import { pathToFileURL } from "node:url";
import { build } from "esbuild";
import { inProject, read, root } from "../checkout.mjs";

const TEST_API = join(import.meta.dirname, "test-api.mjs");

/**
 * @param sourceFiles paths relative to the root
 * @param testFiles paths relative to the root
 * @param contents replacement file contents, by path relative to the root
 * @returns CommonJS code that exports `loadSources`, `files` (functions by path) and `collect` (see test-api.mjs)
 */
export async function bundleTests(sourceFiles, testFiles, contents) {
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
    plugins: [{ name: "mutation", setup: (plugin) => replaceFiles(plugin, contents) }],
  });
  return outputFiles[0].text;
}

function replaceFiles(plugin, contents) {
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
    const file = inProject(path);
    const code = contents.get(file) ?? read(file);
    return {
      loader: "ts",
      contents: code
        .replaceAll("import.meta.url", JSON.stringify(pathToFileURL(path).href))
        .replaceAll("import.meta.dirname", JSON.stringify(dirname(path))),
    };
  });
}
