// Derives the tree of subcommands and options from the command definitions, so that completions cannot go out of date.

import type { Command, Option } from "commander";

export interface CommandTree {
  /** The full command name, such as `member add`. Empty for the program itself. */
  readonly path: string;
  readonly name: string;
  readonly summary: string;
  readonly options: readonly CompletionOption[];
  readonly children: readonly CommandTree[];
}

export interface CompletionOption {
  readonly flag: string;
  readonly summary: string;
  readonly value: "none" | "file" | "word";
  /** All valid values. Empty if there are too many to list. */
  readonly choices: readonly string[];
}

export function commandTree(command: Command, parent = ""): CommandTree {
  const isProgram = command.parent === null;
  const path = isProgram ? "" : `${parent} ${command.name()}`.trim();
  return {
    path,
    name: command.name(),
    summary: firstSentence(command.summary() || command.description()),
    options: [...command.options.map(optionWord), HELP],
    children: command.commands.map((child) => commandTree(child, path)),
  };
}

/** Flattens the tree, parents first. */
export function allCommands(tree: CommandTree): CommandTree[] {
  return [tree, ...tree.children.flatMap(allCommands)];
}

const HELP: CompletionOption = { flag: "--help", summary: "print help", value: "none", choices: [] };

function optionWord(option: Option): CompletionOption {
  const takes = /<(.*)>/.exec(option.flags)?.[1];
  const isPath = takes === "file" || takes === "folder" || takes === "path";
  return {
    flag: option.long ?? option.flags,
    summary: firstSentence(option.description),
    value: takes === undefined ? "none" : isPath ? "file" : "word",
    choices: option.argChoices ?? [],
  };
}

/** Returns the first sentence, because shells show one line. Strips quotes, which each shell would escape differently. */
function firstSentence(text: string): string {
  const [sentence = ""] = text.split(/[.;:]\s|\n/);
  return sentence.replaceAll(/['"`\\$:[\]]/g, "").replace(/\.$/, "");
}
