// Reads and writes a story as a list of commands. The short form is for links, and the transcript, which includes the output, is
// for tests.

import { messageOf } from "../../../util/thrown.js";
import { Arguments, MAX_COUNT } from "./arguments.js";
import {
  continued,
  type DatadrivenArg,
  type DatadrivenCase,
  DatadrivenSyntaxError,
  parseCommand,
  writtenArg,
} from "./cases.js";
import { isOutput, looksLikeOutput, SEPARATOR, splitComment, transcribe } from "./transcript.js";

export interface Line {
  /** The command as written in a story. */
  readonly command: string;
  /** The author's comment on the command. */
  readonly comment: string;
  /** The source location, such as `story.txt:7`. Undefined if the user ran the command in the page. */
  readonly place?: string | undefined;
}

interface Written extends Pick<DatadrivenCase, "command" | "args" | "comment" | "line"> {
  /** The lines that a transcript records as the command's output. */
  readonly recorded: { readonly words: string; readonly line: number }[];
}

interface Parsed {
  readonly commands: readonly Written[];
  readonly closingComment: string;
}

/**
 * Parses a story in either form. A `run` of several ticks becomes one command per tick.
 * @throws DatadrivenSyntaxError if the text is not a story
 */
export function readStory(text: string, name: string): Line[] {
  return storyOf(parseCommands(text, name), name);
}

/** Like `readStory`, for the text of `writeShort`. No comment ends a line there, so a `#` in a command is data. */
export function readShort(text: string, name: string): Line[] {
  return storyOf(
    parseCommands(text, name, (line) => [line, ""]),
    name,
  );
}

function storyOf({ commands, closingComment }: Parsed, name: string): Line[] {
  const lines = commands.flatMap((current) => linesOf(current, `${name}:${current.line}`));
  const last = lines.at(-1);
  if (last === undefined) throw new DatadrivenSyntaxError(`${name} has no commands`);
  // A comment is shown once its step has been played, so the last step can take the one that follows it.
  const comment = [last.comment, closingComment].filter((part) => part !== "").join("\n");
  return lines.with(-1, { ...last, comment });
}

/**
 * Returns the lines that begin like output, but that no command prints, each with its location. Output that an edit has outdated
 * is not among them, because a mistake would hide in it.
 */
export function skippedLines(text: string, name: string): string[] {
  return parseCommands(text, name)
    .commands.flatMap(({ recorded }) => recorded)
    .filter(({ words }) => !isOutput(words))
    .map(({ words, line }) => `${name}:${line}: ${words}`);
}

/** Output lies between a separator and the next empty line. Even there, a line that does not look like output is a command. */
function parseCommands(text: string, name: string, split = splitComment): Parsed {
  const commands: Written[] = [];
  const lines = text.split(/\r?\n/).entries();
  const isTranscript = /^----\s*$/m.test(text);
  let comment: string[] = [];
  let recorded: Written["recorded"] | undefined;
  for (const [at, content] of lines) {
    const words = content.trim();
    const line = at + 1;
    if (words === "") recorded = undefined;
    else if (words === SEPARATOR) recorded = commands.at(-1)?.recorded;
    else if (words.startsWith("#")) comment.push(words.slice(1).trim());
    else if (recorded !== undefined && looksLikeOutput(words)) recorded.push({ words, line });
    else {
      const [whole, atEnd] = split(isTranscript ? continued(words, () => lines.next().value?.[1]) : words);
      if (atEnd !== "") comment.push(atEnd);
      const command = parseCommand(whole, `${name}:${line}`);
      commands.push({ ...command, comment: comment.join("\n"), line, recorded: [] });
      comment = [];
    }
  }
  return { commands, closingComment: comment.join("\n") };
}

function linesOf({ command, args, comment }: Written, place: string): Line[] {
  if (command !== "run") {
    return [{ command: [command, ...args.map(writtenArg)].join(" "), comment, place }];
  }
  const ticks = Array.from({ length: ticksOf(args, place) });
  return ticks.map((_, at) => ({ command, comment: at === 0 ? comment : "", place }));
}

function ticksOf(args: readonly DatadrivenArg[], place: string): number {
  const given = new Arguments(args);
  try {
    const ticks = given.count("ticks");
    given.requireUsed("run");
    return ticks;
  } catch (error) {
    throw new DatadrivenSyntaxError(`${place}: ${messageOf(error)}`);
  }
}

/** Writes the short form: one command per line, with comments. Consecutive ticks are joined, as far as one `run` allows. */
export function writeShort(lines: readonly Line[]): string {
  return joinedRuns(lines)
    .map(({ command, comment }) => `${commented(comment)}${command}\n`)
    .join("");
}

/** Writes a transcript with each command's output, in the format of test/raft/scenarios. */
export function writeTranscript(lines: readonly Line[]): string {
  const text = joinedRuns(lines).map(({ command, comment }) => `${commented(comment)}${command}\n----\n`);
  return transcribe(text.join("\n"), "story");
}

function commented(comment: string): string {
  return comment === "" ? "" : `${comment.replaceAll(/^/gm, "# ")}\n`;
}

function joinedRuns(lines: readonly Line[]): Line[] {
  const joined: Line[] = [];
  let ticks = 0;
  for (const [at, { command, comment }] of lines.entries()) {
    if (command !== "run") {
      joined.push({ command, comment });
      continue;
    }
    ticks += 1;
    const next = lines[at + 1];
    if (next?.command === "run" && next.comment === "" && ticks < MAX_COUNT) continue;
    joined.push({ command: `run ticks=${ticks}`, comment: lines[at - ticks + 1]?.comment ?? "" });
    ticks = 0;
  }
  return joined;
}
