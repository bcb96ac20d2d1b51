// `npm run test:conformance [-- FLAGS]` runs Connect's conformance suite against our listeners. The flags go to its runner, as in
// `--run 'Timeouts/**'`. The runner starts this program again for each server that it needs.

import { execFileSync, spawnSync } from "node:child_process";
import { join } from "node:path";
import { projectRoot } from "../../../bench/placement/nodes.js";
import { messageOf } from "../../../src/util/thrown.js";

export { serve } from "./server.js";

const MODULE = "connectrpc.com/conformance";
const VERSION = "v1.0.5";
const SERVE = "import(process.argv[1]).then(({ serve }) => serve(process.argv[2]))";

/** Returns the exit status: 0 if every case passed, 1 if one failed, and 2 if the runner cannot be built. */
export function main(args: readonly string[]): number {
  const root = projectRoot();
  const cache = join(root, "node_modules", ".cache", "raft-node");
  const descriptors = join(cache, "conformance.binpb");
  const run = (command: string, ...words: string[]): string =>
    execFileSync(command, words, { cwd: root, env: { ...process.env, GOBIN: cache }, encoding: "utf8" });
  try {
    console.log(`building ${MODULE} ${VERSION}`);
    run("go", "install", `${MODULE}/cmd/connectconformance@${VERSION}`);
    const sources = join(run("go", "env", "GOMODCACHE").trim(), `${MODULE}@${VERSION}`);
    run("npx", "buf", "build", sources, "--output", descriptors);
  } catch (error) {
    console.error(`the runner cannot be built: it needs Go, and downloads ${MODULE}. ${messageOf(error)}`);
    return 2;
  }
  const features = join(root, "test", "programs", "conformance", "features.yaml");
  // On a busy machine, servers that start together miss the runner's deadline.
  const flags = ["--mode", "server", "--conf", features, "--max-servers", "1", ...args];
  const server = [process.execPath, "--eval", SERVE, import.meta.url, descriptors];
  console.log("running the cases, which takes several minutes; -v shows their progress");
  const { status } = spawnSync(join(cache, "connectconformance"), [...flags, "--", ...server], {
    stdio: "inherit",
    // The runner needs far more CPU than the server, so it collects garbage less often.
    env: { GOGC: "600", ...process.env },
  });
  return status === 0 ? 0 : 1;
}
