// Runs a command for as long as a lock is held.

import { type ChildProcess, spawn } from "node:child_process";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import type { Lock } from "../../store/client/lock.js";
import { MAX_DELAY_MS } from "../../util/system-clock.js";
import { hasCode, messageOf } from "../../util/thrown.js";
import { LOCK_KEY_VARIABLE, LOCK_REVISION_VARIABLE } from "../arguments.js";
import { ExitStatus, usage } from "../exit-status.js";
import { type StopSignals, signalStatus } from "./stop-signals.js";

/** The parts of a lock that `runLocked` uses. */
export interface HeldLock extends Pick<Lock, "key" | "revision" | "signal"> {
  readonly lease: Pick<Lock["lease"], "marginMs">;
}

export interface LockedCommandOptions {
  /**
   * Runs the command in its own session, so that its descendants can be stopped with it. Must be false if the command may need
   * the terminal, because a new session has none.
   */
  readonly ownSession: boolean;
  /** Receives messages for the user. */
  readonly note: (text: string) => void;
}

/** Processes that remain in the session this long after a signalled command has exited are killed. */
const SESSION_GRACE_MS = 10_000;
const SESSION_CHECK_MS = 50;

/** Resolves with the command's exit status. If the command was signalled and has its own session, also waits for its descendants. */
export async function runLocked(
  [file = "", ...args]: readonly string[],
  lock: HeldLock,
  signals: Pick<StopSignals, "first" | "second">,
  { ownSession, note }: LockedCommandOptions,
): Promise<number> {
  const child = spawn(file, args, {
    stdio: "inherit",
    detached: ownSession,
    env: {
      ...process.env,
      [LOCK_KEY_VARIABLE]: lock.key,
      [LOCK_REVISION_VARIABLE]: String(lock.revision),
    },
  });
  const { pid } = child;
  const ended = endOf(child, file);
  const send = (signal: NodeJS.Signals): void => {
    if (pid === undefined || (!ownSession && hasEnded(child))) return;
    for (const target of ownSession ? groupsOf(pid).map((group) => -group) : [pid]) {
      try {
        process.kill(target, signal);
      } catch (error) {
        // The process may belong to another user, as with sudo. Wait for it, however long it takes.
        if (!hasCode(error, "ESRCH")) note(`${file} cannot be terminated: ${messageOf(error)}`);
      }
    }
  };
  const stop = () => send("SIGTERM");
  const kill = () => send("SIGKILL");
  let killing: NodeJS.Timeout | undefined;
  const lost = () => {
    stop();
    clearTimeout(killing);
    killing = setTimeout(kill, Math.min(lock.lease.marginMs / 2, MAX_DELAY_MS));
  };
  if (lock.signal.aborted) lost();
  else if (signals.first.aborted) stop();
  lock.signal.addEventListener("abort", lost, { once: true });
  signals.first.addEventListener("abort", stop, { once: true });
  signals.second.addEventListener("abort", kill, { once: true });
  try {
    const status = await ended;
    // If the command exited by itself, its background processes are meant to keep running.
    const wasSignalled = lock.signal.aborted || signals.first.aborted;
    if (ownSession && wasSignalled && pid !== undefined) {
      killing ??= setTimeout(kill, SESSION_GRACE_MS);
      while (groupsOf(pid).length > 0) await sleep(SESSION_CHECK_MS);
    }
    return status;
  } finally {
    clearTimeout(killing);
    lock.signal.removeEventListener("abort", lost);
    signals.first.removeEventListener("abort", stop);
    signals.second.removeEventListener("abort", kill);
  }
}

function endOf(child: ChildProcess, file: string): Promise<number> {
  return new Promise((resolve, reject) => {
    child.once("error", (error) => {
      reject(usage(`${file} cannot be run: ${error.message}`));
    });
    child.once("exit", (code, signal) => {
      resolve(code ?? (signal === null ? ExitStatus.failed : signalStatus(signal)));
    });
  });
}

function hasEnded({ exitCode, signalCode }: ChildProcess): boolean {
  return exitCode !== null || signalCode !== null;
}

/**
 * Returns the process groups that are still running in a session. There can be several: `timeout`, for example, creates its own.
 * Zombies count as exited, because some containers never reap them.
 */
function groupsOf(session: number): number[] {
  if (!existsSync("/proc/self/stat")) return isRunning(session) ? [session] : [];
  const states = readdirSync("/proc").map((name) => (/^\d+$/.test(name) ? statusOf(name) : []));
  const running = states.filter(([state, , , itsSession]) => {
    return itsSession === String(session) && state !== "Z" && state !== "X";
  });
  return [...new Set(running.map(([, , group]) => Number(group)))];
}

function isRunning(group: number): boolean {
  try {
    process.kill(-group, 0);
    return true;
  } catch (error) {
    return !hasCode(error, "ESRCH");
  }
}

/**
 * Returns the state, parent, group and session of a process, or nothing if it is gone. These fields follow the name, which may
 * contain any character.
 */
function statusOf(process: string): string[] {
  try {
    const text = readFileSync(`/proc/${process}/stat`, "latin1");
    return text.slice(text.lastIndexOf(")") + 2).split(" ", 4);
  } catch {
    return [];
  }
}
