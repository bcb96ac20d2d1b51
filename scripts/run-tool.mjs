// Runs an installed development tool for `npm run check`.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { delimiter, dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

/** This checkout, with the Node.js that runs this script. */
export const CHECKOUT = {
  folder: dirname(dirname(fileURLToPath(import.meta.url))),
  node: process.execPath,
  path: process.env.PATH ?? "",
};

/** Returns whether the tool has succeeded. `script` is its path in node_modules. */
export async function runTool(script, args, { setup = CHECKOUT, cwd = setup.folder } = {}) {
  const modules = join(setup.folder, "node_modules");
  const child = spawn(setup.node, [join(modules, script), ...args], {
    cwd,
    stdio: ["ignore", "inherit", "inherit"],
    // The compiler is written in Go, and is faster if it collects garbage less often.
    env: { GOGC: "200", ...process.env, PATH: `${join(modules, ".bin")}${delimiter}${setup.path}` },
  });
  const [status] = await once(child, "close");
  return status === 0;
}
