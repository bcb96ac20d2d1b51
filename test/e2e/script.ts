// Runs the shell blocks of a documentation page in order, in one shell. The processes that they start end with the test.

import { spawn } from "node:child_process";
import { chmodSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { onTestFinished } from "vitest";
import { freePorts } from "../support/ports.js";
import { MAIN } from "./support.js";

export interface Block {
  /** The heading above the block. */
  readonly section: string;
  readonly commands: string;
}

/** Returns the code blocks marked as `sh`. */
export function blocksOf(text: string): Block[] {
  return text.split(/^## /m).flatMap((part) => {
    const [section = ""] = part.split("\n", 1);
    return [...part.matchAll(/^```sh\n([\s\S]*?)^```$/gm)].map(([, commands = ""]) => ({
      section,
      commands,
    }));
  });
}

/** Returns the leading digits shared by ten consecutive free ports. */
export async function freeDecade(): Promise<string> {
  const [first = 0] = await freePorts(10, 10);
  return String(first / 10);
}

/** Creates a folder for PATH that contains `placement-center` and the given scripts. */
export function binFolder(folder: string, scripts: Readonly<Record<string, string>> = {}): string {
  const bin = join(folder, "bin");
  mkdirSync(bin);
  const all = { "placement-center": `exec '${process.execPath}' '${MAIN}' "$@"`, ...scripts };
  for (const [name, body] of Object.entries(all)) {
    writeFileSync(join(bin, name), `#!/bin/sh\n${body}\n`);
    chmodSync(join(bin, name), 0o755);
  }
  return bin;
}

/** Runs a script in a process group of its own, so that the nodes that it leaves behind end with the test. */
export function runScript(
  script: string,
  options: { readonly cwd: string; readonly path: string; readonly timeoutMs: number },
): Promise<{ status: number | null; output: string }> {
  const child = spawn("bash", ["-e", "-c", script], {
    cwd: options.cwd,
    detached: true,
    stdio: ["ignore", "pipe", "pipe"],
    // The docs rely on the usual deadline, which a busy machine may exceed.
    env: {
      ...process.env,
      PLACEMENT_DEADLINE_MS: "60000",
      PATH: `${options.path}:${process.env["PATH"] ?? ""}`,
    },
  });
  const endGroup = (): void => {
    try {
      if (child.pid !== undefined) process.kill(-child.pid, "SIGKILL");
    } catch {
      // The process group is already empty.
    }
  };
  onTestFinished(endGroup);
  let output = "";
  const take = (text: string): void => {
    output += text;
  };
  child.stdout.setEncoding("utf8").on("data", take);
  child.stderr.setEncoding("utf8").on("data", take);
  return new Promise((resolve) => {
    const timer = setTimeout(endGroup, options.timeoutMs);
    child.once("exit", (status) => {
      clearTimeout(timer);
      resolve({ status, output });
    });
  });
}
