// Snapshots of the scripts for a small program with one option of each kind. Few machines have zsh and fish, so try a changed
// script in its shell before updating the snapshot with `vitest -u`.

import { Command, Option } from "commander";
import { expect, test } from "vitest";
import { commandTree, completionScript, SHELLS } from "../../../src/cli/completion/scripts.js";

function smallProgram(): Command {
  const program = new Command("raft-node").option("-q, --quiet", "say nothing");
  program
    .command("member")
    .summary("change members")
    .description("All about members.")
    .command("add")
    .description("Add a node. Start it first.")
    .option("--id <number>", "of the node")
    .option("--data <folder>", "its data")
    .addOption(new Option("--role <role>", "its role").choices(["voter", "learner"]));
  return program;
}

test.each(SHELLS)("the script for %s matches its snapshot", async (shell) => {
  const script = completionScript(shell, commandTree(smallProgram()));
  await expect(`${script.join("\n")}\n`).toMatchFileSnapshot(`recorded.${shell}`);
});

test.each([
  ["--force", "none"],
  ["--join [true|false]", "none"],
  ["--id <number>", "word"],
  ["--config <file>", "file"],
  ["--data <folder>", "file"],
  ["-f, --file <path>", "file"],
])("the value of %s is completed as: %s", (flags, value) => {
  expect(commandTree(new Command().option(flags)).options[0]).toMatchObject({ value });
});

test.each([
  ["Read a key.", "Read a key"],
  ["Read a key. Or two.", "Read a key"],
  ["read a key; or two", "read a key"],
  ["PEM: the key", "PEM"],
  ["first line\nsecond line", "first line"],
  ["for 0.0.0.0 and node.toml", "for 0.0.0.0 and node.toml"],
  ['the node\'s "own" `id` in $HOME\\[host:port]', "the nodes own id in HOMEhostport"],
])("shortens %j to one sentence without shell metacharacters", (text, summary) => {
  const tree = commandTree(new Command().description(text).option("--force", text));
  expect([tree.summary, tree.options[0]?.summary]).toEqual([summary, summary]);
});
