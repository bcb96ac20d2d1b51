// A SqliteStateMachine has the tables of a format only once the log has allowed it. This file adds those entries to the commands.

import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import { type Bench, timed, toCommand } from "./bench.js";

/** Returns the commands, with each migration before the first command that needs it, so that earlier ones run on the old tables. */
export async function withMigrations(bench: Bench): Promise<readonly Uint8Array[]> {
  const machine = await bench.open();
  const formats = machine.commandFormats;
  if (formats === undefined || !("sqliteVersion" in machine)) return bench.subject.commands;
  const log: Uint8Array[] = [];
  for (const command of bench.subject.commands) {
    for (let next = formats.allowed + 1; next <= formats.newest; next += 1) {
      if (await admits(machine, command)) break;
      log.push(formats.allow(next));
      const entry = timed(toCommand(formats.allow(next), log.length));
      await machine.apply([entry], entry.index);
    }
    log.push(command);
  }
  return log;
}

async function admits(machine: StateMachine, command: Uint8Array): Promise<boolean> {
  try {
    await machine.evaluate?.(command, { index: machine.appliedIndex + 1n, term: 2n, maxBytes: Infinity });
    return true;
  } catch {
    return false;
  }
}
