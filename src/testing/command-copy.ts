// Copies a command that is kept for a replay, because its bytes belong to the log.

import type { Command } from "../raft/runtime/ports/state-machine.js";

export function copyOf({ index, term, data, now, seed }: Command): Command {
  const copy = { index, term, data: Uint8Array.from(data) };
  return now === undefined ? copy : { ...copy, now, seed: seed && Uint8Array.from(seed) };
}
