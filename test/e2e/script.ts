// Runs the shell blocks of a documentation page in order, in one shell. The processes that they start end with the test.

import { once } from "node:events";
import { chmodSync, mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { onTestFinished } from "vitest";
import { freePorts } from "../support/ports.js";
import { readText } from "../support/source-files.js";
import { TestProcess } from "../support/test-process.js";
import { MAIN } from "./support.js";

interface Block {
  /** The heading above the block. */
  readonly section: string;
  readonly commands: string;
}

/** Returns the code blocks marked as `sh`, including those in the items of a list. */
export function blocksOf(text: string): Block[] {
  return text.split(/^## /m).flatMap((part) => {
    const [section = ""] = part.split("\n", 1);
    return [...part.matchAll(/^ *```sh\n([\s\S]*?)^ *```$/gm)].map(([, commands = ""]) => ({
      section,
      commands,
    }));
  });
}

/** Returns the commands of a page, or of one of its sections. Throws if there are none, as after the section was renamed. */
export function commandsOf(page: string, title?: string): string {
  const blocks = blocksOf(readText(page)).filter(({ section }) => title === undefined || section === title);
  if (blocks.length === 0) throw new Error(`${page} has no commands under ${title ?? "any heading"}`);
  return blocks.map(({ commands }) => commands).join("\n");
}

/** Saves the files that a guide shows. */
export function saveFiles(page: string, folder: string, edit = (code: string): string => code): void {
  for (const [, name = "", code = ""] of readText(page).matchAll(
    /\sas\s+`([\w./-]+\.(?:mjs|ts|proto|yaml))`[^\n]*\n\n```\w+\n(.*?)```/gs,
  )) {
    mkdirSync(dirname(join(folder, name)), { recursive: true });
    writeFileSync(join(folder, name), edit(code));
  }
}

/** Returns the leading digits shared by ten consecutive free ports. */
export async function freeDecade(): Promise<string> {
  const [first = 0] = await freePorts(10, 10);
  return String(first / 10);
}

/** Creates a folder for PATH that contains `raft-node` and the given scripts. */
export function binFolder(folder: string, scripts: Readonly<Record<string, string>> = {}): string {
  const bin = join(folder, "bin");
  mkdirSync(bin);
  const all = { "raft-node": `exec '${process.execPath}' '${MAIN}' "$@"`, ...scripts };
  for (const [name, body] of Object.entries(all)) {
    writeFileSync(join(bin, name), `#!/bin/sh\n${body}\n`);
    chmodSync(join(bin, name), 0o755);
  }
  return bin;
}

/** Runs a script in a process group of its own, so that the nodes that it leaves behind end with the test. */
export async function runScript(
  script: string,
  options: { readonly cwd: string; readonly path: string; readonly timeoutMs: number },
): Promise<{ status: number | null; output: string }> {
  // A busy machine can take longer to start three nodes than the docs wait.
  const patient = script.replaceAll("--wait-ms 30000", "--wait-ms 120000");
  const shell = new TestProcess("bash", ["-e", "-c", `exec 2>&1; ${patient}`], {
    cwd: options.cwd,
    detached: true,
    timeout: options.timeoutMs,
    // The docs rely on the usual deadline, which a busy machine may exceed.
    env: {
      PLACEMENT_DEADLINE_MS: "60000",
      PATH: `${options.path}:${process.env["PATH"] ?? ""}`,
    },
  });
  onTestFinished(() => shell.kill());
  // The nodes keep the output open after the shell has exited.
  await once(shell.child, "exit");
  return { status: shell.child.exitCode, output: shell.stdout };
}
