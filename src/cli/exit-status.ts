// Defines the exit statuses and the error that carries one. Scripts rely on these numbers.

import type { Remedy } from "../raft/remedies/remedy.js";

export const ExitStatus = {
  ok: 0,
  failed: 1,
  usage: 2,
  notFound: 3,
  unavailable: 4,
  outcomeUnknown: 5,
  refused: 6,
  lost: 7,
} as const;

export type ExitStatus = (typeof ExitStatus)[keyof typeof ExitStatus];

/** The list of exit statuses in `--help`. */
export const EXIT_STATUS_HELP = `Exit status:
  0  success
  1  failed; the message says why
  2  invalid usage: unknown command or flag, malformed address, missing argument
  3  there is no such key (get, exists, delete), or no such lease
  4  unavailable: no node responded, or there was no leader within --deadline-ms; nothing was changed
  5  outcome unknown: a change was sent and may or may not have taken effect
  6  a condition did not hold (put, delete, txn); nothing was changed, except by txn --else;
     or the lock was not free in time (lock --wait-ms)
  7  a lease or a lock was lost (lease keep, lock); otherwise lock exits with the status of its command
  128 + N  signal N arrived while lock was still waiting, or before watch --count had seen enough changes`;

/** An expected failure. The user sees its message, without a stack trace. */
export class CommandError extends Error {
  override readonly name = "CommandError";

  constructor(
    readonly exitStatus: ExitStatus,
    message: string,
    /** A stable identifier for scripts, shown with `--json`. */
    readonly reason: string = reasonOf(exitStatus),
    /** What to do, as data for `--json`. The message says the same in words. */
    readonly remedy?: Remedy | undefined,
    options?: ErrorOptions,
  ) {
    super(message, options);
  }
}

export function usage(message: string): CommandError {
  return new CommandError(ExitStatus.usage, message);
}

function reasonOf(status: ExitStatus): string {
  const entry = Object.entries(ExitStatus).find(([, number]) => number === status);
  return entry?.[0] ?? "failed";
}
