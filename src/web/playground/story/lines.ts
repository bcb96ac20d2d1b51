// Reads and writes a story as a list of commands. The short form is for links, and the transcript, which includes the output, is
// for tests.

import { messageOf } from "../../../util/thrown.js";
import { Arguments } from "./arguments.js";
import {
  type DatadrivenArg,
  type DatadrivenCase,
  DatadrivenSyntaxError,
  parseCommand,
  writtenArg,
} from "./cases.js";
import { isOutput, SEPARATOR, transcribe } from "./transcript.js";

export interface Line {
  /** The command as written in a story. */
  readonly command: string;
  /** The author's comment before the command. */
  readonly comment: string;
  /** The source location, such as `story.txt:7`. Undefined if the user ran the command in the page. */
  readonly place?: string | undefined;
}

type Written = Pick<DatadrivenCase, "command" | "args" | "comment" | "line">;

/**
 * Parses a story in either form. A `run` of several ticks becomes one command per tick.
 * @throws DatadrivenSyntaxError if the text is not a story
 */
export function readStory(text: string, name: string): Line[] {
  const written = parseCommands(text, name);
  if (written.length === 0) throw new DatadrivenSyntaxError(`${name} has no commands`);
  return written.flatMap((current) => linesOf(current, `${name}:${current.line}`));
}

/** Skips the output of a transcript. Any other line is a comment or a command, even if it stands directly below output. */
function parseCommands(text: string, name: string): readonly Written[] {
  const commands: Written[] = [];
  let comment: string[] = [];
  let isTranscript = false;
  for (const [at, line] of text.split(/\r?\n/).entries()) {
    const words = line.trim();
    isTranscript ||= words === SEPARATOR;
    if (isTranscript && (words === SEPARATOR || isOutput(words))) continue;
    if (words.startsWith("#")) comment.push(words.slice(1).trim());
    if (words === "" || words.startsWith("#")) continue;
    const command = parseCommand(words, `${name}:${at + 1}`);
    commands.push({ ...command, comment: comment.join("\n"), line: at + 1 });
    comment = [];
  }
  return commands;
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

/** Writes the short form: one command per line, with comments. Consecutive ticks are joined into one `run`. */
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
    if (next?.command === "run" && next.comment === "") continue;
    joined.push({ command: `run ticks=${ticks}`, comment: lines[at - ticks + 1]?.comment ?? "" });
    ticks = 0;
  }
  return joined;
}
