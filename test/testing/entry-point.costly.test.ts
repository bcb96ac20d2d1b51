// The built `raft-node/testing` entry point loads and runs in plain Node.js, without a test runner.

import { spawnSync } from "node:child_process";
import { copyFileSync, mkdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { temporaryFolder } from "../support/temporary-folder.js";

const ROOT = fileURLToPath(new URL("../..", import.meta.url));

const PROGRAM = `
import { MemoryStorage, newHardState, newSnapshot } from "raft-node/core";
import { storageContract } from "raft-node/testing";

const cases = storageContract(async () => {
  const storage = new MemoryStorage();
  return {
    storage,
    append: async (entries) => storage.append(entries),
    commitTo: async (index) => storage.setHardState(newHardState(1n, 0n, index)),
    compact: async (index) => storage.compact(index),
    applySnapshot: async (index, term, confState) => storage.applySnapshot(newSnapshot(index, term, confState)),
  };
});
for (const { name, run } of cases) {
  await run();
  console.log("ok", name);
}
`;

const WITH_FAULTS = `
const { defineMachine } = await import("raft-node");
const { simulate, testCluster } = await import("raft-node/testing");

const machine = defineMachine({ initial: { count: 0 }, commands: { add: { apply: (state) => ++state.count } } });
const onOpen = (node) =>
  node.whileLeader(async ({ sleep }) => {
    for (;;) await sleep(500).then(() => node.commands.add());
  });
const cluster = await testCluster({ machine, onOpen });
cluster.crash((await cluster.leader()).id);
await cluster.nodes[0].commands.add();
await simulate({ machine, onOpen, seeds: 1, steps: 5, workload: ({ node }) => node.commands.add() });
console.log("passed");
`;

interface Output {
  readonly stdout: string;
  readonly stderr: string;
}

function run(program: string): Output {
  return node("--input-type=module", "--eval", program);
}

function node(...args: string[]): Output {
  const { stdout, stderr } = spawnSync(process.execPath, args, {
    cwd: ROOT,
    env: { ...process.env, NODE_REDIRECT_WARNINGS: undefined },
    encoding: "utf8",
  });
  return { stdout, stderr };
}

test("the faults that a test asks for cause no warnings", () => {
  expect(run(WITH_FAULTS)).toEqual({ stdout: "passed\n", stderr: "" });
});

test("timers that are faked before the import stop neither a cluster nor a simulation", () => {
  const fake = "setTimeout = setInterval = setImmediate = queueMicrotask = () => {};";
  expect(run(fake + WITH_FAULTS).stdout).toBe("passed\n");
});

test.each(["raft.fatal.then(exit)", 'raft.on("fatal", exit)', 'process.on("warning", exit)'])(
  "a program that ends with %s prints the cause once",
  (listen) => {
    const { stderr } = run(`
      import { MemoryStateMachine } from "raft-node";
      import { testCluster } from "raft-node/testing";

      const apply = () => { throw new Error("no broker"); };
      const machine = () => new MemoryStateMachine({ apply, snapshot: () => "", restore() {} });
      const node = (await testCluster({ size: 1, machine })).node(1);
      const { raft } = node, exit = () => process.exit(1);
      ${listen};
      await node.propose("a").catch(() => {});
    `);
    expect(stderr.match(/RaftNodeWarning: the node has failed.*\n.*no broker/g)).toHaveLength(1);
  },
);

test("the contracts run in plain Node.js", () => {
  const { stdout, stderr } = run(PROGRAM);
  expect(stderr).toBe("");
  expect(stdout.split("\n").filter((line) => line.startsWith("ok ")).length).toBeGreaterThan(15);
});

test.each([
  ["in plain Node.js", []],
  ["in a separate realm, as under Jest", ["--no-experimental-require-module", "test/support/sandbox.cjs"]],
])("stateMachineContract finds two transactions %s", (_, flags) => {
  // The debugger skips node_modules, so the package must be there as it is for a user.
  const project = temporaryFolder();
  mkdirSync(join(project, "node_modules"));
  symlinkSync(ROOT, join(project, "node_modules/raft-node"));
  copyFileSync(join(ROOT, "test/testing/state-machine/two-transactions.cjs"), join(project, "main.cjs"));
  expect(node("--preserve-symlinks", ...flags, join(project, "main.cjs"))).toEqual({
    stdout: expect.stringMatching(/^.*apply must store both in one transaction\n$/),
    stderr: "",
  });
});

test("stateMachineContract ends a case whose machine hangs, and removes its folder", () => {
  const { stdout } = run(`
    import { existsSync } from "node:fs";
    import { dirname } from "node:path";
    import timers from "node:timers";

    timers.setTimeout = (run, _, ...args) => globalThis.setTimeout(run, 0, ...args);
    const { stateMachineContract } = await import("raft-node/testing");
    let folder;
    const open = (dir) => new Promise(() => (folder = dirname(dir)));
    const [{ run }] = stateMachineContract(open, Array(4).fill(new Uint8Array()));
    await run().catch((error) => console.log(error.message, existsSync(folder)));
  `);
  expect(stdout).toMatch(/^a call of the machine hangs.* false\n$/);
});
