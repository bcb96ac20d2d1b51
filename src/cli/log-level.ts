// Changes a running node's log level through a file in its data folder. This works on every platform and for nodes started by any
// user, and needs neither a port nor a signal, whose meaning varies.

import { unwatchFile, watchFile } from "node:fs";
import { readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { writeAtomically } from "../server/files/atomic-write.js";
import type { LogLevelControl } from "../server/services/admin-service.js";
import { LOG_LEVELS, type LogLevel } from "./config/settings.js";

const FILE = "log-level";
/** Stands for the level that a node was started with. */
export const AS_CONFIGURED = "configured";
/** The interval at which a node polls the file. */
export const NOTICE_MS = 1_000;

/** Asks the node in this folder to log at `level`, or at its configured level if `level` is undefined. */
export async function requestLogLevel(dataDir: string, level: LogLevel | undefined): Promise<void> {
  const file = join(dataDir, FILE);
  if (level === undefined) return rm(file, { force: true });
  await writeAtomically(file, (temporary) => writeFile(temporary, `${level}\n`), { isDurable: false });
}

/** Returns the requested level, or undefined if there is none. */
export async function requestedLogLevel(dataDir: string): Promise<LogLevel | undefined> {
  try {
    const text = (await readFile(join(dataDir, FILE), "utf8")).trim();
    return LOG_LEVELS.find((level) => level === text);
  } catch {
    return undefined;
  }
}

/** Returns the control through which the node's own API reads and changes the level. */
export function logLevelControl(dataDir: string): LogLevelControl {
  return {
    levels: [...LOG_LEVELS, AS_CONFIGURED],
    current: async () => (await requestedLogLevel(dataDir)) ?? AS_CONFIGURED,
    change: (level) =>
      requestLogLevel(
        dataDir,
        LOG_LEVELS.find((known) => known === level),
      ),
  };
}

/**
 * Calls `apply` on every change until the returned function is called. Discards a request from before the start, so that a
 * temporary level does not survive a restart.
 */
export async function watchLogLevel(
  dataDir: string,
  configured: LogLevel,
  apply: (level: LogLevel) => void,
): Promise<() => void> {
  const file = join(dataDir, FILE);
  await rm(file, { force: true });
  let current = configured;
  const update = async (): Promise<void> => {
    const level = (await requestedLogLevel(dataDir)) ?? configured;
    if (level === current) return;
    current = level;
    apply(level);
  };
  const onChange = (): void => void update();
  watchFile(file, { interval: NOTICE_MS, persistent: false }, onChange);
  return () => unwatchFile(file, onChange);
}
