// Runs files and folders of test cases in the format of cockroachdb/datadriven.

import { existsSync, readdirSync, readFileSync, statSync } from "node:fs";
import { basename, join } from "node:path";
import { isDesktopFile } from "../../src/util/desktop-files.js";
import {
  type DatadrivenCase,
  DatadrivenSyntaxError,
  parseCases,
} from "../../src/web/playground/story/cases.js";

/** Returns the actual output of one case. A new handler is created for each file, so it can keep state between cases. */
export type DatadrivenHandler = (current: DatadrivenCase) => string;

export interface DatadrivenFailure {
  readonly file: string;
  readonly line: number;
  readonly command: string;
  readonly expected: string;
  readonly actual: string;
}

export interface DatadrivenReport {
  readonly files: number;
  readonly cases: number;
  readonly failures: readonly DatadrivenFailure[];
}

/** Runs every case of one file. @throws DatadrivenSyntaxError for a file or a case that cannot be run. */
export function runText(text: string, file: string, handler: DatadrivenHandler): DatadrivenReport {
  const cases = parseCases(text, file);
  const failures = cases.flatMap((current) => {
    const { command, expected, line } = current;
    const actual = withNewline(runCase(handler, current, file));
    return actual === expected ? [] : [{ file, line, command, expected, actual }];
  });
  return { files: 1, cases: cases.length, failures };
}

/** Runs one file, or all files in a folder recursively, sorted by name. Skips hidden files, editor backups and Markdown. */
export function runPath(path: string, newHandler: () => DatadrivenHandler): DatadrivenReport {
  const reports = caseFiles(path).map((file) => runText(readFileSync(file, "utf8"), file, newHandler()));
  return {
    files: reports.length,
    cases: reports.reduce((sum, report) => sum + report.cases, 0),
    failures: reports.flatMap((report) => report.failures),
  };
}

/** Formats a failure with its location, and the expected and actual output. */
export function describeFailure({ file, line, command, expected, actual }: DatadrivenFailure): string {
  return `${file}:${line}: ${command}\n  expected:\n${indented(expected)}\n  actual:\n${indented(actual)}`;
}

function caseFiles(path: string): string[] {
  if (!existsSync(path)) throw new DatadrivenSyntaxError(`${path} does not exist`);
  if (statSync(path).isFile()) return [path];
  return readdirSync(path)
    .sort()
    .filter((name) => !/^\.|~$|^#.*#$|\.md$/.test(basename(name)) && !isDesktopFile(name))
    .flatMap((name) => caseFiles(join(path, name)));
}

function runCase(handler: DatadrivenHandler, current: DatadrivenCase, file: string): string {
  try {
    return handler(current);
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error);
    throw new DatadrivenSyntaxError(`${file}:${current.line}: ${why}`, { cause: error });
  }
}

function withNewline(text: string): string {
  return text === "" || text.endsWith("\n") ? text : `${text}\n`;
}

function indented(text: string): string {
  return text === "" ? "    (nothing)" : text.replace(/\n$/, "").replaceAll(/^/gm, "    ");
}
