// The completion scripts name every command and option, are valid for their shell, and complete what a user would expect. Tests
// for shells that are not installed are skipped.

import { spawnSync } from "node:child_process";
import { beforeAll, describe, expect, test } from "vitest";
import { allCommands, commandTree, SHELLS } from "../../../src/cli/completion/scripts.js";
import { createProgram } from "../../../src/cli/program.js";
import { runInProcess } from "../recorded-output.js";

const SILENT_OUTPUT = { line: () => {}, bytes: () => {}, note: () => {} };
const scripts = new Map<string, string>();

beforeAll(async () => {
  for (const shell of SHELLS) scripts.set(shell, (await runInProcess("completion", shell)).lines.join("\n"));
});

function isInstalled(shell: string): boolean {
  return spawnSync(shell, ["-c", "exit 0"]).status === 0;
}

describe.each(SHELLS)("%s", (shell) => {
  test.skipIf(!isInstalled(shell))("the script passes the shell's syntax check", () => {
    const checked = spawnSync(shell, ["-n", "-c", scripts.get(shell) ?? ""]);
    expect({ status: checked.status, stderr: String(checked.stderr) }).toEqual({ status: 0, stderr: "" });
  });
});

/** For each shell, a command that prints its completions for these words, one per line. */
const COMPLETION_COMMANDS: Readonly<Record<string, (words: readonly string[]) => string>> = {
  bash: (words) => {
    const typed = ["raft-node", ...words].map((word) => `'${word}'`).join(" ");
    return `COMP_WORDS=(${typed}); COMP_CWORD=${words.length}; _raft_node; printf '%s\\n' "\${COMPREPLY[@]}"`;
  },
  fish: (words) => `complete -C '${["raft-node", ...words].join(" ")}' | string replace -r '\\t.*' ''`,
};

describe.each(Object.keys(COMPLETION_COMMANDS))("completions in %s", (shell) => {
  function complete(...words: readonly string[]): string[] {
    const { stdout } = spawnSync(shell, [
      "-c",
      `${scripts.get(shell)}\n${COMPLETION_COMMANDS[shell]?.(words)}`,
    ]);
    const started = words.at(-1) ?? "";
    // With few or no prefix matches, fish also offers fuzzy matches.
    return String(stdout)
      .split("\n")
      .filter((line) => line !== "" && line.startsWith(started));
  }

  test.skipIf(!isInstalled(shell)).each<[string[], string[]]>([
    [["rec"], ["recover"]],
    [
      ["member", "re"],
      ["rebalance", "rebuild", "remove", "replace"],
    ],
    [["log", "d"], ["dump"]],
    [["get", "key", "--ser"], ["--serializable"]],
    [["start", "--log-l"], ["--log-level"]],
    [["start", "--listen", ""], []],
    [
      ["token", "new", "--role", ""],
      ["client", "metrics", "admin", "peer"],
    ],
    [["nonsense", "member", "li"], ["list"]],
    // Different commands share these names.
    [["snapshot", "status", "backup", "--wa"], []],
    [["status", "--wa"], ["--watch"]],
    [["snapshot", "status", "--j"], ["--json"]],
  ])("%j", (words, expected) => {
    expect(complete(...words).toSorted()).toEqual(expected.toSorted());
  });
});

test("fish offers each option only after its own command", () => {
  const offered = new Map<string, Set<string>>();
  for (const [, path = "", flag = ""] of (scripts.get("fish") ?? "").matchAll(/_at '(.*)'" -l (\S+)/g)) {
    offered.set(path, (offered.get(path) ?? new Set()).add(`--${flag}`));
  }
  const commands = allCommands(commandTree(createProgram(SILENT_OUTPUT, () => {})));
  const expected = commands.map(
    ({ path, options }) => [path, new Set(options.map(({ flag }) => flag))] as const,
  );
  expect(offered).toEqual(new Map(expected));
});

test("rejects an unknown shell and lists the supported ones", async () => {
  const { status, notes } = await runInProcess("completion", "tcsh");
  expect([status, notes]).toEqual([2, expect.stringMatching(/'tcsh'.*bash, zsh, fish/)]);
});
