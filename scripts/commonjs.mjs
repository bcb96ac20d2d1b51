// Writes a CommonJS copy of the package for loaders that support nothing else, mainly Jest's. It is a single file whose modules
// are evaluated lazily, so that all entry points share their classes and `raft-node/client` loads no storage. Node.js itself
// never loads it: package.json resolves `require()` to the same ES modules as `import`.

import { readFileSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { bundle, withSourcePaths } from "./bundles.mjs";
import { licenses } from "./licenses.mjs";

const BUNDLE = "dist/commonjs.cjs";
/** ESM-only packages are bundled, with their licenses. All others stay external. */
const MODULE_ONLY = /^p-queue$/;

/**
 * Jest gives each test file its own globals, so errors from Node.js itself are not `instanceof Error` there. `moduleUrl` is one
 * folder below dist/, like the module that locates the package's files. The bundler does not know these names, so the source must not use them.
 */
const HEAD = `"use strict";
const moduleUrl = new URL("folder/module.js", require("node:url").pathToFileURL(__filename)).href;
const isErrorOfAnyRealm = require("node:util").types.isNativeError;
const AnyError = { [Symbol.hasInstance]: (value) => value instanceof Error || isErrorOfAnyRealm(value) };`;

/** @param {string} root the project root, with dist/ built */
export async function writeCommonJs(root) {
  const { exports } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  const entries = Object.values(exports).flatMap(({ require: own, default: module }) =>
    own === undefined ? [] : [{ own: own.default, module }],
  );
  const getters = entries.map(({ own, module }) => `get "${own}"() { return require("${module}"); }`);
  const { metafile, outputFiles } = await bundle(root, {
    stdin: { contents: `module.exports = { ${getters.join(", ")} };`, resolveDir: root },
    format: "cjs",
    define: { "import.meta.url": "moduleUrl" },
    plugins: [{ name: "dependencies", setup: leaveDependenciesOut }],
  });
  const code = withSourcePaths(outputFiles[0].text).replaceAll(
    /\binstanceof\s+Error\b/g,
    "instanceof AnyError",
  );
  writeFileSync(
    join(root, BUNDLE),
    `/*!\n${licenses(root, Object.keys(metafile.inputs))}*/\n${HEAD}\n${code}`,
  );
  for (const { own, module } of entries) {
    const toRoot = "../".repeat(own.split("/").length - 3);
    writeFileSync(join(root, own), `module.exports = require("./${toRoot}commonjs.cjs")["${own}"];\n`);
    // The same declarations for both editions: classes with private members would otherwise be incompatible.
    writeFileSync(join(root, own.replace(/\.cjs$/, ".d.cts")), `export * from "./${basename(module)}";\n`);
  }
}

function leaveDependenciesOut(bundler) {
  bundler.onResolve({ filter: /^[^.]/ }, ({ path }) =>
    MODULE_ONLY.test(path) ? undefined : { path, external: true },
  );
}
