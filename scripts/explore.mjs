// `npm run explore` builds and runs the exhaustive search of test/programs/explore. The search compares whole states of the core, so
// this build renames private fields from `#name` to `$name`. It can also plant one mistake.

import { rmSync } from "node:fs";
import { pathToFileURL } from "node:url";
import { filesUnder, inProject, read } from "./checkout.mjs";
import { patch } from "./code-patch.mjs";
import { bundleProgram } from "./program-bundle.mjs";

const sources = new Map(filesUnder("src/raft/core").map((path) => [path, read(path)]));

function openCore(mutant) {
  const patched = mutant && patch(sources, mutant);
  return {
    name: "open-core",
    setup(building) {
      building.onLoad({ filter: /\.ts$/ }, ({ path }) => {
        const name = inProject(path);
        const source = name === patched?.path ? patched.contents : sources.get(name);
        return source && { contents: source.replaceAll(/#(?=[a-z])/g, "$"), loader: "ts" };
      });
    },
  };
}

let bundles = 0;

async function load(entry, mutant) {
  const name = `explore-${process.pid}-${bundles++}.mjs`;
  const bundle = await bundleProgram(`test/programs/explore/${entry}`, name, { plugins: [openCore(mutant)] });
  return import(pathToFileURL(bundle).href).finally(() => rmSync(bundle));
}

const { main } = await load("main.ts");
process.exitCode = await main(process.argv.slice(2), (mutant) => load("search.ts", mutant));
