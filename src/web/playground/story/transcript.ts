// Plays a story and records the output of each command.

import { type DatadrivenCase, DatadrivenSyntaxError, parseCases } from "./cases.js";
import { Stage } from "./stage.js";
import { runVerb } from "./verbs.js";

export const SEPARATOR = "----";

/** How the lines of output begin, apart from `ok`. No command begins like this. */
const OUTPUT =
  /^(\d|dropped: |appended at |nothing to |voters=|Ready \d|soft state: |send (now|when durable): |store (\[|term=|snapshot)|read "|apply \[)/;

/** Returns whether a command can print this line, which is given without its indentation. */
export function isOutput(line: string): boolean {
  return line === "ok" || OUTPUT.test(line);
}

/** @throws DatadrivenSyntaxError if the text is not a transcript */
function parseTranscript(text: string, name: string): readonly DatadrivenCase[] {
  const cases = parseCases(text, name);
  for (const { command, input, line } of cases) {
    // Story commands take no input, so any input is really the next command, after a missing separator.
    if (input.trim() === "") continue;
    throw new DatadrivenSyntaxError(`${name}:${line}: "${command}" has no ${SEPARATOR} in the line after it`);
  }
  return cases;
}

/**
 * Returns the same text with the actual output of each command.
 * @throws DatadrivenSyntaxError if the text is not a story
 */
export function transcribe(written: string, name: string): string {
  const stage = new Stage();
  const lines = written.split(/\r?\n/);
  const result: string[] = [];
  let next = 0;
  for (const current of parseTranscript(written, name)) {
    let separator = current.line;
    while (lines[separator]?.trimEnd() !== SEPARATOR) separator += 1;
    result.push(...lines.slice(next, separator + 1), ...runVerb(stage, current).split("\n"));
    const outputLines = current.expected === "" ? 0 : current.expected.trimEnd().split("\n").length;
    next = separator + 1 + outputLines;
  }
  return [...result, ...lines.slice(next)].join("\n");
}
