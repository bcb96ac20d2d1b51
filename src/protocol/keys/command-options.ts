// The options of a command, which are the same on a replica and on a remote client.

import type { StateCallOptions } from "../../raft/routing/local-client.js";
import { invalid } from "../../raft/runtime/errors.js";
import { shown } from "../../util/shown.js";
import { type KnownOptions, requireKnownOptions } from "../../util/unknown-option.js";

/** Options of a call to a typed command. */
export interface CommandOptions extends StateCallOptions {
  /**
   * Makes your own retries safe, on any node and across restarts. A command with a key that was already used is not applied again,
   * and returns the first result or rejection. Keys have 1 to 255 bytes. The most recent 100,000 keys (up to 32 MiB, with their
   * results) are retained for at least 24 hours. Reusing a key with a different input fails with `invalidArgument`.
   */
  readonly idempotencyKey?: string | undefined;
}

const COMMAND_OPTIONS: KnownOptions = {
  names: ["deadlineMs", "signal", "idempotencyKey"],
  owner: "a command",
  checksInherited: true,
};

/** @throws RaftNodeError `invalidArgument` for an unknown option */
export function requireCommandOptions(options: unknown): void {
  if (typeof options !== "object" || options === null)
    throw invalid(`the options of a command must be an object, but are ${shown(options)}`);
  requireKnownOptions(options, COMMAND_OPTIONS, invalid);
}
