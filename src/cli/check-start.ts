// Finds what would keep a node from starting, without binding its addresses or opening its data folder.

import { stat } from "node:fs/promises";
import { isIPv4 } from "node:net";
import { type AnyPlacementConfig, checkPlacementConfig } from "../store/config.js";
import { hasCode, messageOf } from "../util/thrown.js";
import { CommandError, ExitStatus } from "./exit-status.js";
import type { Output } from "./output.js";
import { describeStartFailure } from "./processes/start-failure.js";

const LISTENERS = ["listen", "http", "etcd", "probes"] as const;

/** @throws CommandError with the status that the node would exit with */
export async function checkStart(config: AnyPlacementConfig, output: Output): Promise<void> {
  const { findPlacementProblems } = await import("../store/server.js");
  for (const problem of await findPlacementProblems(config)) {
    // A missing or unreadable file may be available on another machine or to another user.
    if (!isFileOutOfReach(problem)) throw describeStartFailure(problem);
    output.note(`warning: a node would not start here: ${messageOf(problem)}`);
  }
  requireSeparatePorts(config);
  await requireFolder(config.dataDir);
}

function isFileOutOfReach(problem: unknown): boolean {
  const cause = problem instanceof Error ? problem.cause : undefined;
  return hasCode(cause, "ENOENT", "EACCES");
}

function requireSeparatePorts(config: AnyPlacementConfig): void {
  const checked = checkPlacementConfig(config);
  for (const [at, name] of LISTENERS.entries()) {
    for (const other of LISTENERS.slice(at + 1)) {
      const a = checked[name];
      const b = checked[other];
      if (a === undefined || a.port === 0 || a.port !== b?.port) continue;
      if (!occupies(a.host, b.host) && !occupies(b.host, a.host)) continue;
      const both = `${name} (${config[name]}) and ${other} (${config[other]})`;
      throw new CommandError(ExitStatus.failed, `${both} use the same port: give each its own`, "EADDRINUSE");
    }
  }
}

/** Only Linux refuses a specific address beside a wildcard. */
function occupies(host: string, other: string): boolean {
  if (host.toLowerCase() === other.toLowerCase()) return true;
  return process.platform === "linux" && (host === "::" || (host === "0.0.0.0" && isIPv4(other)));
}

/** The folder may be missing, or belong to another user. */
async function requireFolder(path: string): Promise<void> {
  const isBlocked = await stat(path).then(
    (found) => !found.isDirectory(),
    (error: NodeJS.ErrnoException) => error.code === "ENOTDIR",
  );
  if (!isBlocked) return;
  const problem = `${path} is a file, or lies below one; give --data a folder`;
  throw new CommandError(ExitStatus.failed, `the data folder cannot be used: ${problem}`, "ENOTDIR");
}
