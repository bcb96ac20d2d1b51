// Chooses the tests that a change is likeliest to break. Almost every test imports almost all of src/, so Vitest's `--changed` would
// choose them all. This ranks them by their distance from the changed files instead, and takes as many as fit into a time limit.

import { spawnSync } from "node:child_process";
import { basename, dirname } from "node:path";
import durations from "../test/durations.json" with { type: "json" };
import { root } from "./checkout.mjs";

/** The sum of the files' recorded times. Two or three of them run at once. */
const BUDGET_SECONDS = { code: 600, manual: 300 };
/** The step `test` runs the other files in any case. */
const SLOW_TEST = /\.(costly|cluster|e2e|browser|long|search)\.test\.ts$/;
/** A commit with more files moves or renames them, which says nothing about what belongs together. */
const MAX_FILES_OF_A_COMMIT = 30;
/** These searches are in test/programs, so no folder relates them to the code that they run. */
const SEARCHED = { "src/raft/": "test/programs/simulation", "src/raft/core/": "test/programs/explore" };

function git(...args) {
  return spawnSync("git", args, { cwd: root, encoding: "utf8" }).stdout.split("\n").filter(Boolean);
}

/** Returns the files that differ from `base`. By default, those are the uncommitted ones, or else those of the last commit. */
export function changedFiles(base) {
  const untracked = git("ls-files", "--others", "--exclude-standard");
  const files = [...git("diff", "--name-only", base ?? "HEAD"), ...untracked];
  return files.length > 0 || base !== undefined ? files : changedFiles("HEAD~");
}

export function isManual(files) {
  return files.every((file) => file.endsWith(".md"));
}

export function likeliestTests(files) {
  const tests = git("ls-files", "--cached", "--others", "--exclude-standard", "test").filter((path) =>
    SLOW_TEST.test(path),
  );
  const scores = new Map(tests.map((test) => [test, 0]));
  // A hint is worth less if it points at many tests.
  const hint = (weight, paths) => {
    const found = paths.filter((path) => scores.has(path));
    for (const test of found) scores.set(test, scores.get(test) + weight / Math.sqrt(found.length));
  };
  const below = (folder) => tests.filter((test) => test.startsWith(`${folder.replace(/^src/, "test")}/`));
  for (const file of files) {
    const name = file.endsWith(".md") ? basename(file) : `/${basename(file).replace(/\.ts$/, ".js")}`;
    const users = git("grep", "--files-with-matches", "--fixed-strings", name, "--", "src", "test");
    hint(1_000, [file]);
    hint(8, users);
    for (let dir = dirname(file), weight = 8; dir.includes("/"); dir = dirname(dir), weight /= 2)
      hint(weight, below(dir));
    hint(4, [
      ...new Set(users.filter((user) => user.startsWith("src/")).flatMap((user) => below(dirname(user)))),
    ]);
    for (const [code, search] of Object.entries(SEARCHED)) if (file.startsWith(code)) hint(8, below(search));
    const history = git("log", "-40", "--full-diff", "--name-only", "--format=%x00", "--", file).join("\n");
    for (const commit of history.split("\0").map((text) => text.split("\n")))
      if (commit.length <= MAX_FILES_OF_A_COMMIT) hint(2, commit);
  }
  const secondsOf = (test) => durations.files[test] ?? 1;
  const worth = (test) => scores.get(test) / Math.sqrt(secondsOf(test));
  let seconds = BUDGET_SECONDS[isManual(files) ? "manual" : "code"];
  const ranked = tests.filter((test) => worth(test) > 0).sort((a, b) => worth(b) - worth(a));
  return ranked.filter((test) => {
    const fits = secondsOf(test) <= seconds || files.includes(test);
    if (fits) seconds -= secondsOf(test);
    return fits;
  });
}
