// `node sandbox.cjs PROGRAM` runs a CommonJS program as Jest does: without ES modules, and in a context with its own `Error` and
// other globals, while Node.js still throws errors of the main context.

const { readFileSync } = require("node:fs");
const { createRequire, isBuiltin } = require("node:module");
const { dirname, extname, resolve } = require("node:path");
const vm = require("node:vm");

const context = vm.createContext();
const own = new Set(vm.runInContext("Object.getOwnPropertyNames(globalThis)", context));
// Reading `localStorage` prints a warning on Node.js 26.
const shared = Object.getOwnPropertyNames(globalThis).filter(
  (name) => !own.has(name) && name !== "localStorage",
);
for (const name of [...shared, "console", "Uint8Array", "ArrayBuffer"]) context[name] = globalThis[name];

/** The loaded modules, by file name. */
const loaded = new Map();

function load(file) {
  const known = loaded.get(file);
  if (known !== undefined) return known.exports;
  const module = { exports: {} };
  loaded.set(file, module);
  const find = createRequire(file);
  const inner = (name) => {
    if (isBuiltin(name)) return require(name);
    const target = find.resolve(name);
    return [".js", ".cjs"].includes(extname(target)) ? load(target) : find(name);
  };
  const require_ = Object.assign(inner, { resolve: find.resolve });
  const text = `(function (exports, require, module, __filename, __dirname) {${readFileSync(file, "utf8")}\n})`;
  vm.runInContext(text, context, { filename: file })(module.exports, require_, module, file, dirname(file));
  return module.exports;
}

load(resolve(process.argv[2]));
