// A renewal on its way to the leader. It has the form of a command, so whatever forwards commands carries it, and a leader without
// leases refuses it with the retryable error of an unknown command. It is never appended to the log.

import { RaftNodeError } from "../../raft/runtime/errors.js";
import { isBytes } from "../../util/bytes.js";
import { REQUEST_MARK } from "../engine/requests/proposals.js";
import {
  type CommandId,
  encodeCommand,
  Outcome,
  outcomeText,
  SESSION_ID_BYTES,
} from "../ledger/entry-format.js";
import type { LeaseId } from "../protocol/leases/lease-id.js";
import { decodeValue, encodeValue } from "../protocol/values/plain-data.js";

export type RenewalRequest =
  | { readonly table: string; readonly lease: LeaseId }
  | { readonly table: string; readonly batch: readonly LeaseId[] };

/**
 * A command needs an id, but a renewal belongs to no session, so all renewals have this placeholder. `knownRevision` is the largest
 * possible. With a lower one, a leader that has forgotten old sessions could take the renewal for a late retry from one of them, and
 * would append it to the log.
 */
const ID: CommandId = {
  session: "r".repeat(SESSION_ID_BYTES),
  sequence: 1n,
  finishedBelow: 1n,
  knownRevision: 2n ** 64n - 1n,
  parsedBy: REQUEST_MARK,
};
const HEADER = Buffer.from(encodeCommand(ID, 0, "", "(lease renewal)", ""));

export function encodeRenewal(request: RenewalRequest): Uint8Array {
  return Buffer.concat([HEADER, Buffer.from(encodeValue(request))]);
}

/** Returns the text of the request, or undefined if the proposal is no renewal. */
export function renewalIn(data: Uint8Array): string | undefined {
  if (!isBytes(data) || !HEADER.every((byte, at) => data[at] === byte)) return undefined;
  return Buffer.from(data.subarray(HEADER.length)).toString();
}

/** @param ttls has 0 for a lease that was not renewed */
export function encodeTtls(ttls: readonly number[]): Uint8Array {
  return Buffer.from(Outcome.applied + encodeValue(ttls));
}

export function decodeTtls(result: Uint8Array): readonly number[] {
  const outcome = outcomeText(result);
  const ttls = outcome[0] === Outcome.applied ? decodeValue(outcome.slice(1)) : undefined;
  if (Array.isArray(ttls)) return ttls;
  throw new RaftNodeError("proposalDropped", "the leader does not run a database with leases");
}
