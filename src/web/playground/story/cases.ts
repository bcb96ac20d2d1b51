// Parses test cases in the format of cockroachdb/datadriven, which etcd/raft and raft-rs use. A case is a command line, its
// input, `----`, and the expected output up to a blank line (or between doubled `----` lines).

export interface DatadrivenCase {
  /** The comment lines since the previous case, without their leading `#`. */
  readonly comment: string;
  readonly command: string;
  /** In the order written. A bare `key` has no values, `key=a` has one, and `key=(a, b)` has several. */
  readonly args: readonly DatadrivenArg[];
  /** The lines between the command and `----`, without the last line break. */
  readonly input: string;
  /** Ends in a line break, unless it is empty. */
  readonly expected: string;
  /** The line number of the command, starting at 1. */
  readonly line: number;
}

export interface DatadrivenArg {
  readonly key: string;
  readonly values: readonly string[];
}

/** Thrown for a malformed file or case. The message gives the location and the reason. */
export class DatadrivenSyntaxError extends Error {
  override readonly name = "DatadrivenSyntaxError";
}

const SEPARATOR = "----";

/** @throws DatadrivenSyntaxError with the line number, if the text is malformed */
export function parseCases(text: string, file: string): DatadrivenCase[] {
  const lines = text.split(/\r?\n/);
  if (lines.at(-1) === "") lines.pop();
  const cases: DatadrivenCase[] = [];
  let comment: string[] = [];
  let at = 0;
  const nextLine = (): string | undefined => lines[at++];

  for (let head = nextLine(); head !== undefined; head = nextLine()) {
    const line = at;
    const fail = (why: string) => new DatadrivenSyntaxError(`${file}:${line}: ${why}`);
    if (head.startsWith("#")) comment.push(head.slice(1).trim());
    if (head.trim() === "" || head.startsWith("#")) continue;
    const { command, args } = parseDirective(continued(head, nextLine), fail);

    const input: string[] = [];
    let next = nextLine();
    for (; next !== undefined && next.trimEnd() !== SEPARATOR; next = nextLine()) input.push(next);
    if (next === undefined) throw fail(`"${command}" has no ${SEPARATOR} after its input`);

    const expected: string[] = [];
    if (lines[at] === SEPARATOR) {
      at++;
      next = nextLine();
      for (; next !== undefined && !(next === SEPARATOR && lines[at] === SEPARATOR); next = nextLine()) {
        expected.push(next);
      }
      if (next === undefined)
        throw fail(`the output of "${command}" has no closing ${SEPARATOR} ${SEPARATOR}`);
      at++;
    } else {
      for (next = nextLine(); next !== undefined && next.trim() !== ""; next = nextLine())
        expected.push(next);
    }
    cases.push({
      comment: comment.join("\n"),
      command,
      args,
      input: input.join("\n"),
      expected: endedLines(expected),
      line,
    });
    comment = [];
  }
  return cases;
}

/** Returns the command that begins with `head`. A line that ends in a backslash continues on the next one. */
export function continued(head: string, nextLine: () => string | undefined): string {
  let directive = head.trim();
  while (directive.endsWith("\\")) directive = `${directive.slice(0, -1)} ${nextLine()?.trim() ?? ""}`;
  return directive;
}

/**
 * Parses a single command without output.
 * @param place the location to name in errors, if there is one
 * @throws DatadrivenSyntaxError if the text is not a command
 */
export function parseCommand(text: string, place?: string): Pick<DatadrivenCase, "command" | "args"> {
  const fail = (why: string) => new DatadrivenSyntaxError(place === undefined ? why : `${place}: ${why}`);
  return parseDirective(text.trim(), fail);
}

/** Returns an argument as it is written in a command. */
export function writtenArg({ key, values }: DatadrivenArg): string {
  const [value] = values;
  if (value === undefined) return key;
  return /\s/.test(value) || values.length > 1 ? `${key}=(${values.join(", ")})` : `${key}=${value}`;
}

function parseDirective(
  directive: string,
  fail: (why: string) => DatadrivenSyntaxError,
): { command: string; args: DatadrivenArg[] } {
  const [command = "", rest = ""] = splitOnce(directive, /\s+/);
  const args: DatadrivenArg[] = [];
  let left = rest.trim();
  while (left !== "") {
    const match = /^([^\s=()]+)(?:=(?:\(([^()]*)\)|([^\s()]*)))?(?:\s+|$)/.exec(left);
    if (match === null) throw fail(`cannot read the argument at "${left}"`);
    const [whole, key = "", list, single] = match;
    args.push({ key, values: valuesOf(list, single) });
    left = left.slice(whole.length);
  }
  return { command, args };
}

function valuesOf(list: string | undefined, single: string | undefined): string[] {
  if (list !== undefined) return list.trim() === "" ? [] : list.split(",").map((value) => value.trim());
  return single === undefined ? [] : [single];
}

function splitOnce(text: string, separator: RegExp): [string, string] {
  const match = separator.exec(text);
  if (match === null) return [text, ""];
  return [text.slice(0, match.index), text.slice(match.index + match[0].length)];
}

function endedLines(lines: readonly string[]): string {
  return lines.map((line) => `${line}\n`).join("");
}
