import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { type CommandOptions, RaftNodeError, type RaftNodeErrorCode } from "raft-node";

/** With any other code, another call on the same replica would fail in the same way. */
const TRANSIENT: readonly RaftNodeErrorCode[] = [
  "noLeader",
  "proposalDropped",
  "readDropped",
  "inboxFull",
  "outcomeUnknown",
  "deadlineExceeded",
];
const MAX_ATTEMPTS = 5;

/** Applies a command at most once, as in `retry((options) => replica.commands.book(booking, options))`. */
export async function retry<T>(send: (options: CommandOptions) => Promise<T>, backoffMs = 200): Promise<T> {
  const idempotencyKey = randomUUID();
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await send({ idempotencyKey });
    } catch (error) {
      const isTransient = error instanceof RaftNodeError && TRANSIENT.includes(error.code);
      if (!isTransient || attempt === MAX_ATTEMPTS) throw error;
    }
    await sleep(backoffMs * attempt);
  }
}
