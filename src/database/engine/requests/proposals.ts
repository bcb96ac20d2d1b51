// What nodes propose to the leader of a database: the entry that begins it, and requests, which the leader turns into writes.

import { DATABASE_VERSION } from "../../../protocol/machine-version.js";
import { invalid, RaftNodeError } from "../../../raft/runtime/errors.js";
import type { AppendPosition } from "../../../raft/runtime/ports/state-machine.js";
import { noSpace } from "../../../raft/runtime/requests/request-errors.js";
import { formatWith, isDatabaseFormat, isSupportedFormat } from "../../formats.js";
import { type CommandEntry, decodeEntry, encodeSetup, type MachineEntry } from "../../ledger/entry-format.js";
import { startsAsWrites } from "../../ledger/writes-entry.js";

/** The `parsedBy` of a request, whose input no schema has parsed. It must equal a database's `since`, which `CommandSubmitter` sends. */
export const REQUEST_MARK = DATABASE_VERSION;

export function isRequest(entry: MachineEntry): boolean {
  return entry.kind === "command" && entry.parsedBy === REQUEST_MARK;
}

/** Returns the entry that makes a state a database. */
export function encodeBeginning(): Uint8Array {
  return encodeSetup(formatWith("database"), "");
}

export function makesDatabase(entry: MachineEntry): boolean {
  return entry.kind === "setup" && entry.format === formatWith("database");
}

/**
 * Returns false if the entry is meant for another kind of machine.
 * @throws RaftNodeError if it enables a format that this release does not know
 */
export function isForDatabase(entry: MachineEntry): boolean {
  if (entry.kind !== "setup") return isRequest(entry);
  if (isSupportedFormat(entry.format)) return isDatabaseFormat(entry.format);
  throw invalid("the entry enables a version or format that the leader does not support");
}

/**
 * Returns the request that the leader has to run, or undefined if the proposal is appended as it is.
 * @param hasBegun whether the state is a database
 * @throws RaftNodeError
 */
export function requestIn(
  data: Uint8Array,
  { mustNotGrow }: AppendPosition,
  hasBegun: boolean,
): CommandEntry | undefined {
  if (startsAsWrites(data)) throw invalid("only the leader can create an entry with writes");
  const entry = decodeEntry(data);
  if (entry?.kind === "command" && isRequest(entry)) {
    if (hasBegun) return entry;
    throw new RaftNodeError("proposalDropped", "the state is not a database yet");
  }
  if (!hasBegun && entry?.kind === "setup" && entry.format === formatWith("indexOptions"))
    throw notYetDatabase();
  if (mustNotGrow === true) throw noSpace("full");
  return undefined;
}

export function notYetDatabase(): RaftNodeError {
  return new RaftNodeError(
    "proposalDropped",
    "the state is not a database yet: every node must run one first",
  );
}
