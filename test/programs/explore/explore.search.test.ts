// Runs `npm run explore`. No limit depends on time, so every machine visits the same states.

import { execFile } from "node:child_process";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { SCENARIOS } from "./scenarios.js";

const SCRIPT = fileURLToPath(new URL("../../../scripts/explore.mjs", import.meta.url));

function explore(...args: readonly string[]): Promise<{ status: number | null; output: string }> {
  return new Promise((resolve) => {
    const child = execFile(
      process.execPath,
      [SCRIPT, ...args],
      { timeout: 350_000 },
      (_error, stdout, stderr) => resolve({ status: child.exitCode, output: stdout + stderr }),
    );
  });
}

test("every state of every scenario keeps the guarantees", async () => {
  const { status, output } = await explore();
  expect(status, output).toBe(0);
  expect(output.match(/^.+(?=: \d+ states)/gm)).toEqual(Object.keys(SCENARIOS));
});

test("the search finds every planted mistake", async () => {
  const { status, output } = await explore("--mutants");
  expect(status, output).toBe(0);
});

test("a violation is reported with a command that replays it", async () => {
  const found = await explore("--mutant", "a torn write loses the commit of a change");
  const command = /^replay: npm run explore -- (.*)$/m.exec(found.output)?.[1] ?? "";
  const replayed = await explore(...command.split(/ ?" ?/).filter((word) => word !== ""));
  expect([found.status, replayed.status]).toEqual([1, 1]);
  expect(replayed.output).toMatch(/^tear 3$.*^violated: leader completeness/ms);
  expect(found.output).toContain(replayed.output);
});

test.each([
  ["a search that reaches its limit", ["--states", "10"], "incomplete"],
  ["a schedule with an impossible move", ["--replay", "campaign 1, drop"], 'move 2, "drop", is not possible'],
])("%s does not pass", async (_what, args, message) => {
  expect(await explore("--scenario", "rival candidates", ...args)).toEqual({
    status: 2,
    output: expect.stringContaining(message),
  });
});
