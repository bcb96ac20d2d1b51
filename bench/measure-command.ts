// Runs the built command, and measures its time and peak memory.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { projectRoot } from "./placement/nodes.js";
import { cpuSecondsOf, memoryOf } from "./process-usage.js";

const SAMPLE_MS = 50;

/** @throws Error unless the command exits with status 0 */
export async function measureCommand(
  args: readonly string[],
): Promise<Readonly<Record<"seconds" | "cpuSeconds" | "rssBytes" | "anonymousBytes", number>>> {
  const startedMs = performance.now();
  const main = join(projectRoot(), "dist", "cli", "main.js");
  const child = spawn(process.execPath, [main, ...args], { stdio: ["ignore", "ignore", "inherit"] });
  const peak = { cpuSeconds: 0, rssBytes: 0, anonymousBytes: 0 };
  const sampler = setInterval(() => {
    const { rssBytes, anonymousBytes } = memoryOf(child.pid);
    peak.cpuSeconds = cpuSecondsOf(child.pid) || peak.cpuSeconds;
    peak.rssBytes = Math.max(peak.rssBytes, rssBytes || 0);
    peak.anonymousBytes = Math.max(peak.anonymousBytes, anonymousBytes || 0);
  }, SAMPLE_MS);
  const [status] = await once(child, "exit").finally(() => clearInterval(sampler));
  if (status !== 0) throw new Error(`${args.join(" ")} exited with status ${status}`);
  return { ...peak, seconds: (performance.now() - startedMs) / 1_000 };
}
