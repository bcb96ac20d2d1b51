// Checks that the commands suggested to an operator are valid.

import { expect } from "vitest";
import type { Finding } from "../../src/admin/diagnosis/finding.js";
import { type CommandTree, commandTree } from "../../src/cli/completion/scripts.js";
import { createProgram } from "../../src/cli/program.js";

const PROGRAM = commandTree(createProgram({ line: () => {}, bytes: () => {}, note: () => {} }, () => {}));

/** Asserts that every command in the text exists and has the options that it is given. */
export function expectKnownCommands(text: string): void {
  for (const [, words = ""] of text.matchAll(/(?<=`|\| )raft-node ([^;`)]*)/g)) {
    let command: CommandTree | undefined = PROGRAM;
    for (const word of words.split(/[ ,]+/)) {
      if (command === undefined || command.children.length === 0) break;
      command = command.children.find(({ name }) => name === word);
    }
    expect(command?.children, words).toEqual([]);
    const flags = command?.options.map(({ flag }) => flag);
    for (const [flag] of words.matchAll(/--[a-z-]+/g)) expect(flags, words).toContain(flag);
  }
}

/** Returns a line for each finding that is not "ok", and checks that it has advice. */
export function complaintsOf(findings: readonly Finding[]): string[] {
  return findings.flatMap(({ severity, passes, check, subject, says, advice }) => {
    if (severity === "ok") return [];
    expect(advice, says).toBeTruthy();
    expectKnownCommands(advice ?? "");
    return [`${passes ? "passing" : severity} ${check} ${subject}: ${says}`];
  });
}
