// How programs load `raft-node/sqlite` from the built package.

import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { build } from "esbuild";
import { expect, test } from "vitest";
import { PROJECT_ROOT } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";

const built = (name: string): string => JSON.stringify(join(PROJECT_ROOT, "dist", name));

/** Prints the error of a migration, which a worker thread has run. */
function programFor(module: string): string {
  return `
    const { SqliteStateMachine } = require(${built(module)});
    const migrations = ["CREATE TABLE t (a); INSERT INTO t VALUES (1)", "UPDATE t SET a = json('{') WHERE unixepoch() > 0"];
    const machine = new SqliteStateMachine("state", { migrations, parse() {}, apply() {}, formatOf: () => 1 });
    const entry = { index: 1n, term: 1n, data: machine.commandFormats.allow(2), now: 1e12, seed: new Uint8Array(16) };
    machine.apply([entry], 1n).then(([result]) => console.log(Buffer.from(result).toString())).then(() => machine.close());
  `;
}

function run(code: string): string {
  const cwd = temporaryFolder();
  writeFileSync(join(cwd, "program.cjs"), code);
  return execFileSync(process.execPath, ["program.cjs"], { cwd, encoding: "utf8" });
}

test("no other entry point loads node:sqlite", () => {
  const others = ["index.js", "advanced.js", "client.js", "testing.js"].map(
    (name) => `require(${built(name)});`,
  );
  const isLoaded = "console.log(process.moduleLoadList.some((name) => name.includes('sqlite')));";
  expect(run(`${others.join("")} ${isLoaded} require(${built("sqlite.js")}); ${isLoaded}`)).toBe(
    "false\ntrue\n",
  );
});

test("the worker thread runs in the CommonJS copy", () => {
  expect(run(programFor("sqlite.cjs"))).toContain("migration 2 has failed: malformed JSON");
});

test("the worker thread runs in a minified bundle", async () => {
  const { outputFiles } = await build({
    stdin: { contents: programFor("sqlite.js"), resolveDir: PROJECT_ROOT },
    bundle: true,
    minify: true,
    keepNames: true,
    platform: "node",
    tsconfigRaw: {},
    write: false,
    logLevel: "error",
  });
  expect(run(outputFiles[0]?.text ?? "")).toContain("migration 2 has failed: malformed JSON");
});
