// Stops a node whose state allows commands that its release does not read. Such a release may answer a new command with an error
// result, and would then serve a state without it.

import type { Entry } from "../../../gen/eraftpb_pb.js";
import type { CommandFormats, StateMachine } from "../ports/state-machine.js";

/** It is the release's fault, and not that of the command which was being applied. */
export class UnreadableFormat extends Error {
  override readonly name = "UnreadableFormat";
}

/** Returns the formats of a user's machine. One with `enable` is ours, and stops by itself at the first command that it cannot read. */
function ownFormatsOf({ commandFormats }: StateMachine): CommandFormats | undefined {
  return commandFormats?.enable === undefined ? commandFormats : undefined;
}

/** @throws UnreadableFormat */
export function requireReadableFormat(stateMachine: StateMachine): void {
  const formats = ownFormatsOf(stateMachine);
  if (formats === undefined) return;
  const allowed = unlessThrown(() => formats.allowed);
  if (allowed === undefined || !(allowed > formats.newest)) return;
  throw new UnreadableFormat(
    `the group writes commands of format ${allowed}, and this release reads only up to format ${formats.newest}: upgrade this node`,
  );
}

/**
 * Returns a function that ends a batch at the command which allows the next format. A machine on disk would otherwise store the
 * rest of the batch, without its new commands, before the node can stop.
 */
export function batchCutter(stateMachine: StateMachine): (batch: readonly Entry[]) => readonly Entry[] {
  const formats = ownFormatsOf(stateMachine);
  const next = formats && unlessThrown(() => Buffer.from(formats.allow(formats.newest + 1)));
  if (next === undefined) return (batch) => batch;
  return (batch) => {
    const at = batch.findIndex(({ data }) => data.length === next.length && next.equals(data));
    return at === -1 ? batch : batch.slice(0, at + 1);
  };
}

/** `allowed` may read a store that is closed for a restore, and `allow` may refuse a format that its release does not have. */
function unlessThrown<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}
