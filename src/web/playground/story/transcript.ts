// Plays a story and records the output of each command.

import { type DatadrivenCase, DatadrivenSyntaxError, parseCases } from "./cases.js";
import { Stage } from "./stage.js";
import { runVerb } from "./verbs.js";

export const SEPARATOR = "----";

/** How the lines of output begin, apart from `ok`. No command begins like this. */
const OUTPUT =
  /^(\d|dropped: |appended at |nothing to |voters=|Ready \d|soft state: |send (now|when durable): |store (\[|term=|snapshot)|read "|apply \[)/;

/** What follows the id of a node in a line of output. See `render.ts`. */
const AFTER_ID = new RegExp(
  `^\\d+(${[
    "→\\d+ Msg",
    ": (down$|\\(no entries\\)$|\\d+/\\d+ |[\\w-]+ (term|matched)=)",
    " (follows|asks for|campaigns in|leads term|does not campaign|ALARM|commits up to|drops a proposal|is now in)\\b",
    " (grants|refuses|sends) \\d+ (its|the) ",
    " (ignores (Msg|the)|has (heard|nothing)|empties the|takes over|transfers leadership|gives up)",
  ].join("|")})`,
);

/** Returns whether a line, which is given without its indentation, begins like output. */
export function looksLikeOutput(line: string): boolean {
  return line === "ok" || OUTPUT.test(line);
}

/** Returns whether some story can print this line. One that only begins with a number may be a mistyped command, such as `5 crash`. */
export function isOutput(line: string): boolean {
  return /^\d/.test(line) ? AFTER_ID.test(line) : looksLikeOutput(line);
}

/** Splits a command from the comment at the end of its line, which begins at a `#` that stands alone. A word such as `#a` is data. */
export function splitComment(line: string): [command: string, comment: string] {
  const at = line.trimStart().startsWith("#") ? -1 : line.search(/\s#(?!\S)/);
  return at < 0 ? [line, ""] : [line.slice(0, at).trimEnd(), line.slice(at + 2).trim()];
}

/** @throws DatadrivenSyntaxError if the text is not a transcript */
function parseTranscript(text: string, name: string): readonly DatadrivenCase[] {
  const withoutComments = text.split(/\r?\n/).map((line) => splitComment(line)[0]);
  const cases = parseCases(withoutComments.join("\n"), name);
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
