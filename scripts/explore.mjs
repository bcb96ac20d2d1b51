// `npm run explore` builds and runs the exhaustive search of test/programs/explore. The search compares whole states of the core, so
// this build renames private fields from `#name` to `$name`. It can also plant one mistake.

import { readdirSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { build } from "esbuild";
import { patch } from "./code-patch.mjs";
import { root } from "./simulator-bundle.mjs";

const CORE = join(root, "src", "raft", "core");
const sources = new Map(
  readdirSync(CORE, { recursive: true })
    .filter((name) => name.endsWith(".ts"))
    .map((name) => [join(CORE, name), readFileSync(join(CORE, name), "utf8")]),
);

function openCore(mutant) {
  const patched = mutant && patch(sources, mutant);
  return {
    name: "open-core",
    setup(building) {
      building.onLoad({ filter: /\.ts$/ }, ({ path }) => {
        const source = path === patched?.path ? patched.contents : sources.get(path);
        return source && { contents: source.replaceAll(/#(?=[a-z])/g, "$"), loader: "ts" };
      });
    },
  };
}

let bundles = 0;

async function load(entry, mutant) {
  // The bundle is written inside node_modules, so that it can resolve its external packages.
  const outfile = join(
    root,
    "node_modules",
    ".cache",
    "raft-node",
    `explore-${process.pid}-${bundles++}.mjs`,
  );
  await build({
    entryPoints: [join(root, "test", "programs", "explore", entry)],
    outfile,
    bundle: true,
    packages: "external",
    format: "esm",
    logLevel: "error",
    plugins: [openCore(mutant)],
  });
  return import(pathToFileURL(outfile).href).finally(() => rmSync(outfile));
}

const { main } = await load("main.ts");
process.exitCode = await main(process.argv.slice(2), (mutant) => load("search.ts", mutant));
