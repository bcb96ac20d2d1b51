// `npm run datadriven -- PATH` runs a folder or file of quorum and confchange cases against the core. Exit status: 0 if all cases
// pass, 1 if some differ, 2 if nothing could be run.

import { resolve } from "node:path";
import { DatadrivenSyntaxError } from "../../../src/web/playground/story/cases.js";
import { type DatadrivenHandler, describeFailure, runPath } from "../../support/datadriven.js";
import { CONFCHANGE_COMMANDS, newConfChangeHandler } from "./confchange/confchange-commands.js";
import { QUORUM_COMMANDS, quorumCommand } from "./quorum/quorum-commands.js";

const USAGE =
  "usage: npm run datadriven -- PATH [PATH...]   (folders or files of quorum and confchange cases)";

/** Dispatches by command name, so a folder may hold both kinds of cases. */
export function newHandler(): DatadrivenHandler {
  const confChange = newConfChangeHandler();
  return (current) => {
    if (QUORUM_COMMANDS.has(current.command)) return quorumCommand(current);
    if (CONFCHANGE_COMMANDS.has(current.command)) return confChange(current);
    const known = [...QUORUM_COMMANDS, ...CONFCHANGE_COMMANDS].join(", ");
    throw new Error(`unknown command ${current.command}; valid names are ${known}`);
  };
}

/** @returns the exit status. */
export function main(paths: readonly string[], baseDir: string, print: (line: string) => void): number {
  if (paths.length === 0) {
    print(USAGE);
    return 2;
  }
  let failed = 0;
  for (const path of paths) {
    try {
      const report = runPath(resolve(baseDir, path), newHandler);
      for (const failure of report.failures) print(describeFailure(failure));
      print(`${path}: ${report.cases} cases in ${report.files} files, ${report.failures.length} failed`);
      if (report.cases === 0) {
        print(`${path} holds no cases`);
        return 2;
      }
      failed += report.failures.length;
    } catch (error) {
      if (!(error instanceof DatadrivenSyntaxError)) throw error;
      print(error.message);
      return 2;
    }
  }
  return failed === 0 ? 0 : 1;
}
