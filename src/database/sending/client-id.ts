// Lets a remote client number its commands itself, so that its retries on other nodes carry the same ID.

import type { CommandOptions } from "../../protocol/keys/command-options.js";
import type { WriteId } from "../../protocol/sessions.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";

/** The property is a symbol, because it is no option for applications. */
export const CLIENT_ID = Symbol("client ID");

/** Identifies the request that the client has sent under its ID. A command with an idempotency key has the fingerprint of its input. */
export const REQUEST_FINGERPRINT = Symbol("request fingerprint");

export type OptionsWithId = CommandOptions & {
  readonly [CLIENT_ID]?: WriteId | undefined;
  readonly [REQUEST_FINGERPRINT]?: string | undefined;
};

/** The ledger no longer shows whether a command with this ID was applied. Whoever has chosen the ID may choose another. */
export class SessionExpired extends RaftNodeError {
  constructor(command: string) {
    super("proposalDropped", `the session of command ${command} has expired`);
  }
}

export function hasClientId(options: OptionsWithId | undefined): boolean {
  return options?.[CLIENT_ID] !== undefined;
}
