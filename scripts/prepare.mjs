// Builds dist/ when npm runs `prepare`: after `npm ci`, before packing, and in npm's clone of a git dependency. npm also runs it
// when the sources or build tools are missing, which must not fail the installation.

import { existsSync } from "node:fs";
import { join } from "node:path";
import { root } from "./checkout.mjs";
import { buildAndReport } from "./ensure-built.mjs";

const has = (...path) => existsSync(join(root, ...path));

if (!has("tsconfig.build.json") || !has("src")) {
  // A container image installs its dependencies before it copies the sources.
  console.error("dist/ is not built: there are no sources");
} else if (!has("node_modules", "typescript")) {
  console.error(
    "dist/ is not built: building requires the development dependencies, which `npm ci` installs",
  );
} else {
  await buildAndReport();
}
