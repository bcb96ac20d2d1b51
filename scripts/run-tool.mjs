// Runs an installed development tool for `npm run check`.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, openSync } from "node:fs";
import { constants, getPriority, setPriority } from "node:os";
import { delimiter, join } from "node:path";
import { root } from "./checkout.mjs";

/** A tool in the background yields to the others, but still gets enough of two busy cores to meet its timeouts. */
const BACKGROUND_NICENESS = 5;

/** Like `runProgram`, for a tool's path in node_modules. */
export function runTool(script, args, options = {}) {
  return runProgram(join(root, "node_modules", script), args, options);
}

/** Returns whether the program for Node.js has succeeded. With `backgroundLog`, it writes to that file, and has a lower priority. */
export async function runProgram(file, args, { cwd = root, env, backgroundLog } = {}) {
  const PATH = `${join(root, "node_modules", ".bin")}${delimiter}${process.env.PATH}`;
  const output = backgroundLog === undefined ? "inherit" : openSync(backgroundLog, "w");
  const child = spawn(process.execPath, [file, ...args], {
    cwd,
    stdio: ["ignore", output, output],
    // The compiler is written in Go, and is faster if it collects garbage less often.
    env: { GOGC: "200", ...process.env, ...env, PATH },
  });
  if (backgroundLog !== undefined) {
    closeSync(output);
    setPriority(child.pid, Math.min(getPriority() + BACKGROUND_NICENESS, constants.priority.PRIORITY_LOW));
  }
  const [status] = await once(child, "close");
  return status === 0;
}
