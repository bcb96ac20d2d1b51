// Runs the tests and programs that the docs and the placement center example show, against the built package.
// The tests use Node's own runner.

import { execFileSync, execSync, spawnSync } from "node:child_process";
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { delimiter, join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { transformSync } from "esbuild";
import { describe, expect, test } from "vitest";
import { newNormalEntry } from "../../src/raft/core/messages.js";
import { MEMBERS, openLog, writeOf } from "../raft/storage/support.js";
import { freePorts } from "../support/ports.js";
import { PROJECT_ROOT, readText } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { exampleProject } from "../support/user-project.js";
import { binFolder, commandsOf, freeDecade, runScript, saveFiles } from "./script.js";

function newProject(): string {
  const folder = temporaryFolder();
  mkdirSync(join(folder, "node_modules"));
  symlinkSync(PROJECT_ROOT, join(folder, "node_modules/raft-node"));
  for (const name of [
    "node_modules/zod",
    "node_modules/@bufbuild",
    "node_modules/@connectrpc",
    "node_modules/lmdb",
  ]) {
    symlinkSync(join(PROJECT_ROOT, name), join(folder, name));
  }
  return folder;
}

function runTests(cwd: string, ...words: string[]): string {
  const args = ["--test", "--test-reporter=tap", ...words];
  const env = { ...process.env, NODE_REDIRECT_WARNINGS: undefined };
  const { status, stdout } = spawnSync(process.execPath, args, { cwd, env, encoding: "utf8" });
  if (status === 0) expect(stdout).not.toContain("Warning");
  return stdout;
}

test("the tests in docs/reference/command-machines.md pass, and catch the page's planted change", () => {
  const folder = newProject();
  const page = "docs/reference/command-machines.md";
  saveFiles(page, folder, (code) => code.replace("seeds: 10", "seeds: 1"));
  cpSync(join(folder, "release-1.mjs"), join(folder, "deployed.mjs"));
  expect(runTests(folder)).toMatch(/# pass 2\n# fail 0\n/);
  saveFiles(page, folder, (code) => code.replace("+ euros)", "- euros)"));
  expect(runTests(folder)).toMatch(
    /seed 1: the new release applies a command differently.*command deposit\(/s,
  );
});

test("the tests in docs/database/testing.md pass, and catch the page's planted bug", () => {
  const folder = newProject();
  const write = (edit: (code: string) => string): void => saveFiles("docs/database/testing.md", folder, edit);
  write((code) => code.replace("seeds: 10", "seeds: 2"));
  expect(runTests(folder)).toMatch(/# pass 3\n# fail 0\n/);
  write((code) => code.replace('counters.put("tokens", token);', ""));
  expect(runTests(folder, "simulation.test.mjs")).toMatch(
    /seed 1: the invariant is violated.*command acquire\(/s,
  );
});

describe("the library's three guides", () => {
  function followGuides(edit?: (code: string) => string): string {
    const folder = newProject();
    writeFileSync(join(folder, "package.json"), JSON.stringify({ type: "module" }));
    for (const page of ["state-machine", "services", "testing"])
      saveFiles(`docs/library/${page}.md`, folder, edit);
    const PATH = [join(PROJECT_ROOT, "node_modules/.bin"), process.env["PATH"]].join(delimiter);
    execSync("buf generate", { cwd: folder, env: { ...process.env, PATH } });
    return folder;
  }

  /** Applies the diff that the first guide shows. */
  function nextRelease(state: string): string {
    const [, diff = ""] = /```diff\n(.*?)```/s.exec(readText("docs/library/state-machine.md")) ?? [];
    const before = (hunk: string): string => hunk.replaceAll(/^\+.*\n|^[- ]/gm, "");
    const after = (hunk: string): string => hunk.replaceAll(/^-.*\n|^[+ ]/gm, "");
    return diff.split("@@\n").reduce((code, hunk) => code.replace(before(hunk), () => after(hunk)), state);
  }

  test("build a program that passes their tests, also that of its upgrade", () => {
    const folder = followGuides();
    const file = join(folder, "state.ts");
    cpSync(file, join(folder, "deployed", "state.ts"));
    writeFileSync(file, nextRelease(readFileSync(file, "utf8")));
    expect(runTests(folder)).toMatch(/# pass [1-9]\d+\n# fail 0\n# cancelled 0\n/);
  });

  test("run three nodes, which keep a client's broker through a rolling restart and each repair", async () => {
    // The client would otherwise wait ten seconds for an expiry, which the guide's tests cover.
    const cwd = followGuides((code) => code.replace("=> !alive", "=> alive"));
    const firstGuide = (title: string): string => commandsOf("docs/library/state-machine.md", title);
    const script = [
      firstGuide("Start three nodes"),
      "for n in 1 2 3; do stop_node $n; done",
      commandsOf("docs/library/services.md", "Call your service"),
      // A failed check would only end the loop.
      firstGuide("Upgrade your program").replace("|| break", ""),
      firstGuide("Back it up"),
      firstGuide("Repair it"),
      "rm placement.backup placement.db",
      firstGuide("Back it up"),
    ]
      .join("\n")
      .replaceAll("npx --no-install ", "")
      .replaceAll("127.0.0.1:710", `127.0.0.1:${await freeDecade()}`);
    const { status, output } = await runScript(script, { cwd, path: binFolder(cwd), timeoutMs: 180_000 });
    expect(status, output).toBe(0);
    expect(output).toContain("broker 1 is alive\n");
    using db = new DatabaseSync(join(cwd, "placement.db"));
    expect(db.prepare("SELECT address FROM brokers").all()).toEqual([{ address: "broker-1:9092" }]);
  });
});

test("the loop in docs/library/ready-loop.md leaves a joint membership", () => {
  const folder = newProject();
  const [, program] = /```ts\n(.*?)```/s.exec(readText("docs/library/ready-loop.md")) ?? [];
  const jointChange = `
    const [{ raft }] = nodes;
    raft.proposeConfChange(new Uint8Array(), { changes: [{ type: 2, nodeId: 4n }, { type: 2, nodeId: 5n }] });
    work();
    console.log(nodes.map((node) => node.raft.status()).map(({ lastIndex, confState }) => [lastIndex, ...confState.votersOutgoing]).join(" "));
  `;
  writeFileSync(join(folder, "core.mjs"), transformSync(program + jointChange, { loader: "ts" }).code);
  const output = execFileSync(process.execPath, ["core.mjs"], { cwd: folder, encoding: "utf8" });
  expect(output).toMatch(/^(node \d applies hello\n){3}5 5 5\n$/);
});

test("the test in docs/library/runtime.md passes", () => {
  const folder = newProject();
  saveFiles("docs/library/runtime.md", folder);
  expect(runTests(folder)).toMatch(/# pass 1\n# fail 0\n/);
});

test("the program in docs/library/storage.md reads a node's log with plain lmdb-js", async () => {
  const folder = newProject();
  const [port] = await freePorts(1);
  saveFiles("docs/library/runtime.md", folder, (code) => code.replace("7101", `${port}`));
  saveFiles("docs/library/storage.md", folder);
  const run = (...args: string[]): string =>
    execFileSync(process.execPath, args, { cwd: folder, encoding: "utf8" });
  run("counter.mjs");
  expect(run("read-log.mjs", "counter/1/raft.mdb").trimEnd().split("\n")).toEqual([
    "entries 2 to 3",
    "term 2, vote 1, commit 3",
    "voters 1",
    'entry 2 of term 2: ""',
    'entry 3 of term 2: "increment"',
  ]);
  const log = await openLog(join(folder, "runs"), { bootstrap: MEMBERS });
  const entries = ["a", "", "c", "d"].map((text, at) =>
    newNormalEntry(1n, BigInt(2 + at), Buffer.from(text), Buffer.of(7)),
  );
  await log.append(writeOf(entries, 5));
  await log.compact(2n);
  await log.close();
  expect(run("read-log.mjs", "runs/raft.mdb").trimEnd().split("\n").slice(3)).toEqual([
    'entry 3 of term 1: ""',
    'entry 4 of term 1: "c"',
    'entry 5 of term 1: "d"',
  ]);
});

test("the function in docs/library/runtime.md waits for a learner, and is safe to repeat", async () => {
  const folder = newProject();
  saveFiles("docs/library/runtime.md", folder);
  const [startUp = ""] = readFileSync(join(folder, "counter.mjs"), "utf8").split("if (log.isBlank)");
  const ports = await freePorts(2);
  for (const [at, port] of ports.entries()) {
    const code = startUp.replace("[1n,", `[${at + 1}n,`).replace("7101", `${port}`);
    writeFileSync(join(folder, `node-${at + 1}.mjs`), `${code}export { address, node };`);
  }
  const program = `
    import { addVoter } from "./add-voter.mjs";
    import { address, node } from "./node-1.mjs";

    await node.initialize([{ id: 1, address }]);
    await node.leaderKnown();
    const add = (timeoutMs) => addVoter(node, 2, "127.0.0.1:${ports[1]}", timeoutMs);
    const whileDown = await add(0).catch((error) => error.code);
    const [added] = await Promise.all([add(30_000), import("./node-2.mjs")]);
    const repeated = await add(0);
    console.log([whileDown, added.voters, repeated.voters].join(" "));
    process.exit();
  `;
  writeFileSync(join(folder, "grow.mjs"), program);
  const output = execFileSync(process.execPath, ["grow.mjs"], { cwd: folder, encoding: "utf8" });
  expect(output).toBe("membershipRefused 1,2 1,2\n");
});

function runExampleTests(path: string): string {
  return runTests(exampleProject(), path);
}

test("the recipe for tenants passes the tests of its hook", () => {
  expect(runExampleTests("database/tenants.test.ts")).toMatch(/# pass 3\n# fail 0\n/);
});

test("the example with its own state machine passes its tests", () => {
  expect(runExampleTests("own-state-machine/store.test.ts")).toMatch(
    /# pass [1-9]\d*\n# fail 0\n# cancelled 0\n/,
  );
});

test("the crash cases of stateMachineContract leave V8's coverage of other code as it is", () => {
  const folder = newProject();
  const program = `
    import { Session } from "node:inspector/promises";
    import { MemoryStateMachine } from "raft-node/runtime";
    import { stateMachineContract } from "raft-node/testing";
    const session = new Session();
    session.connect();
    await session.post("Profiler.enable");
    await session.post("Profiler.startPreciseCoverage", { callCount: true, detailed: true });
    (await import("./sign.mjs")).sign(1);
    const state = () => ({ apply() {}, snapshot: () => "", restore() {} });
    const open = () => Object.assign(new MemoryStateMachine(state()), { inMemory: false });
    const cases = stateMachineContract(open, Array(4).fill(Uint8Array.of(1)));
    await cases.find(({ name }) => name.includes("crash during apply")).run();
    const { result } = await session.post("Profiler.takePreciseCoverage");
    const { ranges } = result.find(({ url }) => url.endsWith("sign.mjs")).functions.at(-1);
    console.log(ranges.map(({ count }) => count).join());`;
  writeFileSync(join(folder, "sign.mjs"), "export const sign = (number) => (number < 0 ? -1 : 1);");
  writeFileSync(join(folder, "main.mjs"), program);
  expect(execFileSync(process.execPath, ["main.mjs"], { cwd: folder, encoding: "utf8" })).toBe("1,0\n");
});

describe("the placement center and its earlier releases", () => {
  const UPGRADE = "upgrade.test.ts";
  const PLACEMENT = "../placement-center/machine.test.ts";

  /** The upgrade starts from a copy of the first release, `deployed.ts`, so that an edit of the original shows. */
  function testExample(
    file: string,
    edits: Record<string, (code: string) => string> = {},
    ...words: string[]
  ): string {
    const folder = join(exampleProject(), "becoming-a-database");
    cpSync(join(folder, "release-1.ts"), join(folder, "deployed.ts"));
    const useCopy = (code: string): string => code.replace("./release-1.ts", "./deployed.ts");
    for (const [name, edit] of Object.entries({ ...edits, [UPGRADE]: useCopy }))
      writeFileSync(join(folder, name), edit(readFileSync(join(folder, name), "utf8")));
    return runTests(folder, ...words, file);
  }

  test("passes its own tests", () => {
    expect(testExample(PLACEMENT)).toMatch(/# pass 8\n# fail 0\n/);
  });

  test("passes the simulation of its upgrade, unless a deployed handler has changed", () => {
    expect(testExample(UPGRADE)).toMatch(/# pass 3\n# fail 0\n/);
    const changed = testExample(
      UPGRADE,
      { "release-1.ts": (code) => code.replace("loadOf(a.id) - loadOf(b.id)", "$& || b.id - a.id") },
      "--test-name-pattern=release 1",
    );
    expect(changed).toMatch(/the new release applies a command differently.*first at index \d+, command/s);
  });

  test("the simulation finds a field missing from the snapshot", () => {
    const omit = (code: string): string =>
      code.replace("  commands: {", "  snapshot: ({ brokers }) => ({ brokers }),\n$&");
    const edits = { "release-1.ts": omit, "deployed.ts": omit };
    expect(testExample(UPGRADE, edits, "--test-name-pattern=release 1")).toMatch(
      /seed \d+: the snapshot omits.*command createTopic\(.*state\.topics\.get\("topic-\d+"\): an array vs \(missing\)/s,
    );
  });

  test("the simulation finds a clock read in a replicated command", () => {
    const readClock = (code: string): string => code.replace("registeredAt: now", "registeredAt: Date.now()");
    const edits = { "release-1.ts": readClock, "deployed.ts": readClock };
    expect(testExample(UPGRADE, edits, "--test-name-pattern=release 1")).toMatch(
      /seed \d+: apply is not deterministic.*command registerBroker\(.*registeredAt: \d+ vs \d+.*Date\.now\(\)/s,
    );
  });

  test("the simulation finds a broken invariant in a database", () => {
    const forget = (code: string): string => code.replace("addLoad(state, move.from, -batch.length);", "");
    const output = testExample(
      PLACEMENT,
      { "../placement-center/machine.ts": forget },
      "--test-name-pattern=faults of seed 1",
    );
    expect(output).toMatch(/seed \d+: the invariant is violated.*command moveBatch\(/s);
  });

  test("the simulation finds a broker that keeps a lost partition", () => {
    const omit = (code: string): string =>
      code.replace("= rows.map(", "= rows.filter((row) => row.value).map(");
    const output = testExample(
      PLACEMENT,
      { "../placement-center/watch.ts": omit },
      "--test-name-pattern=faults of seed 1",
    );
    expect(output).toMatch(/Expected values to be strictly deep-equal.*\+ +'last\/\d+'/s);
  });
});
