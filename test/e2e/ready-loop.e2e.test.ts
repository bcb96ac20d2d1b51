// Runs examples/ready-loop.ts unmodified as separate processes, and types into them.

import { symlinkSync } from "node:fs";
import { join } from "node:path";
import { build } from "esbuild";
import { expect, onTestFinished, test } from "vitest";
import { freePorts } from "../support/ports.js";
import { PROJECT_ROOT } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TestProcess } from "../support/test-process.js";

async function installExample(): Promise<(id: number) => TestProcess> {
  const cwd = temporaryFolder();
  symlinkSync(join(PROJECT_ROOT, "node_modules"), join(cwd, "node_modules"), "junction");
  const dist = (path: string): string => join(PROJECT_ROOT, "dist", path);
  await build({
    entryPoints: [join(PROJECT_ROOT, "examples/ready-loop.ts")],
    outfile: join(cwd, "ready-loop.mjs"),
    alias: { "raft-node/core": dist("core/index.js"), "raft-node/advanced": dist("advanced.js") },
    external: [dist("*")],
    bundle: true,
    format: "esm",
    packages: "external",
    tsconfigRaw: {},
  });
  const [base] = await freePorts(5);
  return (id) => {
    const env = { BASE_PORT: `${base}` };
    const node = new TestProcess(process.execPath, ["ready-loop.mjs", `${id}`], { cwd, env, stdin: true });
    onTestFinished(() => node.kill());
    return node;
  };
}

/** Repeats a line until it has had its effect, because a proposal is lost if there is no leader. */
async function type(node: TestProcess, line: string, effect: string): Promise<void> {
  const retry = (): string => {
    if (!node.stdout.includes(effect)) node.child.stdin?.write(`${line}\n`);
    return node.stdout + node.stderr;
  };
  await expect.poll(retry, { interval: 100 }).toContain(effect);
}

async function setKeys(node: TestProcess, first: number, last: number): Promise<void> {
  for (let key = first; key <= last; key += 1) await type(node, `set k${key} v`, `k${key}=v, ${key} keys`);
}

test("an own Ready loop keeps its keys through a compaction, a new member and a crash of all nodes", async () => {
  const start = await installExample();
  const [one, two, three] = [start(1), start(2), start(3)];
  await setKeys(one, 1, 2);
  await three.says(/k2=v, 2 keys/);

  await three.kill();
  await setKeys(two, 3, 25);
  const behind = start(3);
  await behind.says(/restored [1-9]\d: \d\d keys/);
  await setKeys(behind, 26, 26);

  const four = start(4);
  await type(one, "add 4", "voters: 1 2 3 4");
  await four.says(/restored \d+: 26 keys/);
  await setKeys(four, 27, 27);

  await Promise.all([one, two, behind, four].map((node) => node.kill()));
  // Three of the four voters are a majority only if the new member remembers that it is one.
  start(2);
  start(3);
  await setKeys(start(4), 28, 28);
});
