// The package installs the command under two names.

import { basename } from "node:path";
import type { Output } from "./output.js";

/** Returns the name under which the command was run. */
export function programName(): string {
  return basename(process.argv[1] ?? "") === "raft-node" ? "raft-node" : "placement-center";
}

/** Puts that name into help or a completion script. */
export function withProgramName(help: string): string {
  return help.replaceAll("placement-center", programName());
}

/**
 * Puts that name into advice, which may come from a node. Advice quotes its command lines in backticks, so a folder or a cluster
 * that is called `placement-center` keeps its name.
 */
export function withNameInAdvice(text: string): string {
  return text.replace(/(?<=`|\| )placement-center(?= [^`]*`)/g, programName());
}

/** Returns an output for a command that prints advice, but no stored data. JSON is the same under both names. */
export function advisingOutput(output: Output, isJson: () => boolean): Output {
  const shown = (text: string): string => (isJson() ? text : withNameInAdvice(text));
  return {
    ...output,
    line: (text, colour) => output.line(shown(text), colour),
    note: (text) => output.note(shown(text)),
  };
}
