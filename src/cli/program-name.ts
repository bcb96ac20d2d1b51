// The package installs the command under two names.

import { basename } from "node:path";

/** Returns the name under which the command was run. */
export function programName(): string {
  return basename(process.argv[1] ?? "") === "raft-node" ? "raft-node" : "placement-center";
}

/** Puts that name into help or a completion script. */
export function withProgramName(help: string): string {
  return help.replaceAll("placement-center", programName());
}
