// Runs the Go toolchain, for the benchmarks that compare with a Go library.

import { execFile } from "node:child_process";
import { promisify } from "node:util";

const run = promisify(execFile);
/** The first build also downloads and compiles the modules. */
const TIMEOUT_MS = 600_000;

/** Returns the standard output. */
export async function go(cwd: string, ...args: string[]): Promise<string> {
  const { stdout } = await run("go", args, { cwd, timeout: TIMEOUT_MS, maxBuffer: 64 * 1024 * 1024 });
  return stdout;
}

/** Go prints its downloads first, and the reason for a failure last. */
export function whyGoFailed(error: unknown): string {
  if (error instanceof Error && "code" in error && error.code === "ENOENT") return "Go is not installed";
  return String(error).trim().split("\n").at(-1) ?? "";
}
