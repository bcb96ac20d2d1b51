// Mounts slow-disk.c, a folder whose flushes take a fixed time. Its files are in memory, so the machine's own disk adds nothing.

import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm, rmdir, stat } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { until } from "./node/cluster.js";
import { projectRoot } from "./placement/nodes.js";

const run = promisify(execFile);
const MEMORY = "/dev/shm";
const BUILD_TIMEOUT_MS = 60_000;

export interface SlowDisk extends AsyncDisposable {
  readonly dir: string;
}

/**
 * @param buildDir receives the compiled program
 * @throws if the program cannot be built, or may not mount
 */
export async function mountSlowDisk(buildDir: string, flushMs: number): Promise<SlowDisk> {
  const program = await compile(buildDir);
  await using cleanUp = new AsyncDisposableStack();
  const backing = await mkdtemp(join(MEMORY, "raft-node-bench-"));
  cleanUp.defer(() => rm(backing, { recursive: true }));
  const dir = await mkdtemp(join(tmpdir(), "raft-node-slow-disk-"));
  cleanUp.defer(() => rmdir(dir));
  const unmounted = await stat(dir);
  const server = spawn(program, [backing, `${Math.round(1_000 * flushMs)}`, dir], {
    stdio: ["ignore", "ignore", "inherit"],
  });
  await once(server, "spawn");
  cleanUp.defer(() => stop(server));
  await until("the slow disk", async () => {
    if (hasExited(server)) throw new Error("it could not be mounted");
    return (await stat(dir)).dev !== unmounted.dev;
  });
  const mounted = cleanUp.move();
  return { dir, [Symbol.asyncDispose]: () => mounted.disposeAsync() };
}

async function compile(buildDir: string): Promise<string> {
  const program = join(buildDir, "slow-disk");
  const source = join(projectRoot(), "bench", "slow-disk.c");
  const options = { timeout: BUILD_TIMEOUT_MS };
  const { stdout: flags } = await run("pkg-config", ["--cflags", "--libs", "fuse3"], options);
  await run("cc", ["-std=c23", "-O2", source, "-o", program, ...flags.trim().split(/\s+/)], options);
  return program;
}

/** libfuse unmounts the folder on SIGTERM. */
async function stop(server: ChildProcess): Promise<void> {
  if (hasExited(server)) return;
  server.kill();
  await once(server, "exit");
}

function hasExited({ exitCode, signalCode }: ChildProcess): boolean {
  return exitCode !== null || signalCode !== null;
}
