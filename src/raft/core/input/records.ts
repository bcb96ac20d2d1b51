// Checks the types in callers' messages, entries, snapshots and states, field by field, with the rules of values.ts.

import {
  type ConfState,
  type Entry,
  EntryType,
  type HardState,
  type Message,
  type Snapshot,
} from "../../../gen/eraftpb_pb.js";
import { MessageInvalid } from "../errors.js";
import { frozenEntry, NO_BYTES, newConfState, newEntry, newHardState, newSnapshot } from "../messages.js";
import {
  isValueError,
  kindOf,
  requireArray,
  requireObject,
  toBytes,
  toIds,
  toInt64,
  toUint64,
  wrongType,
} from "./values.js";

/** Returns a deep copy. */
export function toConfState(confState: Partial<ConfState>): ConfState {
  requireObject("confState", confState);
  return newConfState({
    voters: toIds("voters", confState.voters ?? []),
    learners: toIds("learners", confState.learners ?? []),
    votersOutgoing: toIds("votersOutgoing", confState.votersOutgoing ?? []),
    learnersNext: toIds("learnersNext", confState.learnersNext ?? []),
    autoLeave: Boolean(confState.autoLeave),
  });
}

/** Returns a copy. */
export function toHardState(hardState: HardState): HardState {
  requireObject("hardState", hardState);
  return newHardState(
    toUint64("hardState.term", hardState.term),
    toUint64("hardState.vote", hardState.vote),
    toUint64("hardState.commit", hardState.commit),
  );
}

/** Returns a copy that may share the body. */
export function toSnapshot(snapshot: Snapshot): Snapshot {
  requireObject("snapshot", snapshot);
  const { metadata, data } = snapshot;
  requireObject("snapshot.metadata", metadata);
  return newSnapshot(
    toUint64("snapshot.metadata.index", metadata.index),
    toUint64("snapshot.metadata.term", metadata.term),
    toConfState(metadata.confState ?? {}),
    toBytesField("snapshot.data", data),
  );
}

/** Returns a new array of frozen entries, which a storage may keep. */
export function toOwnEntries(entries: readonly Entry[]): Entry[] {
  requireArray("entries", entries);
  return entries.map(toOwnEntry);
}

function toOwnEntry(entry: Entry): Entry {
  return frozenEntry(hasEntryTypes(entry) ? entry : convertEntry(entry));
}

function hasEntryTypes(entry: Entry): boolean {
  return (
    typeof entry?.entryType === "number" &&
    typeof entry.term === "bigint" &&
    typeof entry.index === "bigint" &&
    entry.data instanceof Uint8Array &&
    (entry.context === NO_BYTES || entry.context instanceof Uint8Array)
  );
}

function convertEntry(entry: Entry): Entry {
  requireObject("an entry", entry);
  const { entryType = EntryType.EntryNormal, term = 0n, index = 0n, data, context } = entry;
  if (typeof entryType !== "number") throw wrongType("entry.entryType", "an EntryType", entryType);
  return newEntry(
    entryType,
    toUint64("entry.term", term),
    toUint64("entry.index", index),
    toBytesField("entry.data", data),
    toBytesField("entry.context", context),
    entry.syncLog,
  );
}

/**
 * Returns the message itself if its types are right, as those of a decoded message always are, or else a converted copy.
 * @throws MessageInvalid naming the field
 */
export function toMessage(message: Message): Message {
  return hasMessageTypes(message) ? message : convertMessage(message);
}

/** Runs for every message, so it names each field: a loop over the names would make the property loads megamorphic. */
function hasMessageTypes(message: Message): boolean {
  return (
    typeof message?.msgType === "number" &&
    typeof message.to === "bigint" &&
    typeof message.from === "bigint" &&
    typeof message.term === "bigint" &&
    typeof message.logTerm === "bigint" &&
    typeof message.index === "bigint" &&
    typeof message.commit === "bigint" &&
    typeof message.commitTerm === "bigint" &&
    typeof message.requestSnapshot === "bigint" &&
    typeof message.rejectHint === "bigint" &&
    typeof message.deprecatedPriority === "bigint" &&
    typeof message.priority === "bigint" &&
    message.snapshot === undefined &&
    (message.context === NO_BYTES || message.context instanceof Uint8Array) &&
    Array.isArray(message.entries) &&
    message.entries.every(hasEntryTypes)
  );
}

const UINT64_FIELDS = [
  "to",
  "from",
  "term",
  "logTerm",
  "index",
  "commit",
  "commitTerm",
  "requestSnapshot",
  "rejectHint",
  "deprecatedPriority",
] as const;

function convertMessage(message: Message): Message {
  try {
    requireObject("a message", message);
    const { msgType, entries, context, priority, snapshot } = message;
    if (typeof msgType !== "number") throw wrongType("msgType", "a MessageType", msgType);
    requireArray("entries", entries);
    const converted: Message = {
      ...message,
      msgType,
      reject: Boolean(message.reject),
      entries: entries.map(convertEntry),
      context: toBytesField("context", context),
      priority: toInt64("priority", priority ?? 0n),
    };
    for (const field of UINT64_FIELDS) converted[field] = toUint64(field, message[field] ?? 0n);
    if (snapshot?.metadata !== undefined) converted.snapshot = toSnapshot(snapshot);
    return converted;
  } catch (cause) {
    if (!isValueError(cause)) throw cause;
    throw new MessageInvalid(`${cause.message}. Send messages with encodeMessage and decodeMessage`, {
      cause,
    });
  }
}

/** JSON turns empty bytes into `{}`, which loses nothing. */
function toBytesField(name: string, value: Uint8Array): Uint8Array {
  return kindOf(value) === "Object" && Object.keys(value).length === 0 ? NO_BYTES : toBytes(name, value);
}
