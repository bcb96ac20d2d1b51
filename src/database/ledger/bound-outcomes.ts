// A remote client chooses the ID of its command, so an equal ID does not prove a retry: two clients may have the same `client_id`. A
// session therefore keeps each outcome together with what identifies its command.

import { REUSED_ID } from "../../protocol/sessions.js";
import { hash32 } from "../../util/hash32.js";
import { type CommandEntry, Outcome } from "./entry-format.js";
import { sharesHalf } from "./fingerprint.js";

/** No outcome begins with it. */
const BOUND = "=";

/** Returns what a session stores for the outcome of a command. */
export function boundTo(entry: CommandEntry, outcome: string): string {
  return entry.fingerprint === undefined
    ? outcome
    : `${BOUND}${entry.fingerprint}${keyPartOf(entry)}${outcome}`;
}

/** Returns the outcome of a command whose ID the session knows. @param stored what the first command with that ID has left */
export function outcomeFor(entry: CommandEntry, stored: string): string {
  if (!stored.startsWith(BOUND)) return stored;
  const isRetry = entry.fingerprint === undefined || isBoundTo(entry, entry.fingerprint, stored);
  return isRetry ? stored.slice(stored.indexOf(" ") + 1) : Outcome.invalid + REUSED_ID;
}

/** The attempts of a remote command may differ in one half of their fingerprints. */
function isBoundTo(entry: CommandEntry, fingerprint: string, stored: string): boolean {
  const end = BOUND.length + fingerprint.length;
  return sharesHalf(fingerprint, stored.slice(BOUND.length, end)) && stored.startsWith(keyPartOf(entry), end);
}

function keyPartOf({ idempotencyKey }: CommandEntry): string {
  const ofKey = idempotencyKey === "" ? "" : (hash32(idempotencyKey) >>> 0).toString(36);
  return `${ofKey} `;
}
