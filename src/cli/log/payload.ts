// Describes a log entry in words, by decoding commands and membership changes.

import { fromBinary } from "@bufbuild/protobuf";
import { decodeEntry } from "../../database/ledger/entry-format.js";
import { decodeWrites } from "../../database/ledger/writes-entry.js";
import { ConfChangeType, type Entry, EntryType } from "../../gen/eraftpb_pb.js";
import type { KeyRange } from "../../gen/raftnode/kv_pb.js";
import { MembershipContextSchema } from "../../gen/records/raft_pb.js";
import { KvCommandSchema } from "../../gen/records/store_pb.js";
import { decodeConfChange } from "../../raft/core/confchange/conf-change.js";
import { summarizeTypedEntry, summarizeWrites } from "./typed-entry.js";

/** The maximum number of bytes shown of a value. */
const SHOWN_BYTES = 48;

/** Describes an entry in one line. Never throws: a membership change that is not decodable is reported as such. */
export function summarizePayload(entry: Entry): string {
  switch (entry.entryType) {
    case EntryType.EntryConfChange:
    case EntryType.EntryConfChangeV2:
      return orUnknown(entry, () => summarizeChange(entry));
    case EntryType.EntryNormal:
      // A leader begins its term with an empty entry.
      return entry.data.length === 0 ? "empty" : summarizeCommand(entry.data);
    default:
      return `unknown type ${entry.entryType}, ${entry.data.length} bytes`;
  }
}

export function entryTypeName(type: EntryType): string {
  switch (type) {
    case EntryType.EntryNormal:
      return "normal";
    case EntryType.EntryConfChange:
      return "change";
    case EntryType.EntryConfChangeV2:
      return "change2";
    default:
      return String(type);
  }
}

/** A user's state machine may use any bytes, so a command that is none of ours is no sign of damage. */
function summarizeCommand(data: Uint8Array): string {
  try {
    return summarizeOurCommand(data) ?? summarizeBytes(data);
  } catch {
    return summarizeBytes(data);
  }
}

function summarizeBytes(data: Uint8Array): string {
  return `command ${shown(data)}`;
}

function summarizeOurCommand(data: Uint8Array): string | undefined {
  const writes = decodeWrites(data);
  if (writes !== undefined) return summarizeWrites(writes);
  const typed = decodeEntry(data);
  if (typed !== undefined) return summarizeTypedEntry(typed);
  const { command } = fromBinary(KvCommandSchema, data);
  switch (command.case) {
    case "set": {
      const { key, binaryKey, value, leaseId } = command.value;
      return `set ${binaryKey === undefined ? JSON.stringify(key) : shown(binaryKey)} ${shown(value)}${underLease(leaseId)}`;
    }
    case "delete":
      return `delete ${JSON.stringify(command.value.key)}`;
    case "deleteRange":
      return `delete ${shownRange(command.value.range)}`;
    case "allowFormat":
      return `allow commands of format ${command.value}`;
    case "auth":
      return `users: ${command.value.change.case ?? "unknown command"}`;
    case "member":
      return `member ${command.value.id}: ${command.value.change.case ?? "unknown change"}`;
    case "markTimeMs":
      return `mark the time ${command.value} ms, for compaction by age`;
    case "compact":
      return `compact up to revision ${command.value}`;
    case "txn": {
      const { compare, success, failure } = command.value;
      return `txn ${compare.length} comparisons, ${success.length} success and ${failure.length} failure operations`;
    }
    case "etcdTxn": {
      const { compare, success, failure } = command.value;
      return `etcd txn ${compare.length} comparisons, ${success.length} success and ${failure.length} failure operations`;
    }
    case "grantLease": {
      const { leaseId, ttlMs } = command.value;
      return `grant lease ${leaseId === 0n ? "" : `${leaseId} `}for ${ttlMs} ms`;
    }
    case "revokeLease": {
      const { leaseId, expiredInTerm } = command.value;
      return `revoke lease ${leaseId}${expiredInTerm === 0n ? "" : ": expired"}`;
    }
    case "checkpointLeases":
      return `checkpoint ${command.value.checkpoints.length} leases`;
    case undefined:
      return undefined;
  }
}

function shownRange(range: KeyRange | undefined): string {
  const { range: chosen } = range ?? {};
  if (chosen?.case === "key") return JSON.stringify(chosen.value);
  if (chosen?.case !== "interval") return `all with prefix ${JSON.stringify(chosen?.value ?? "")}`;
  const { start, end } = chosen.value;
  return `all from ${JSON.stringify(start)} to ${JSON.stringify(end)}`;
}

function underLease(leaseId: bigint): string {
  return leaseId === 0n ? "" : ` under lease ${leaseId}`;
}

function summarizeChange(entry: Entry): string {
  const { changes, context } = decodeConfChange(entry.entryType, entry.data);
  if (changes.length === 0) return "leave the joint configuration";
  const addresses = addressesIn(context);
  return changes
    .map(({ type, nodeId }) => {
      const address = addresses.get(nodeId);
      return `${changeName(type)} ${nodeId}${address === undefined ? "" : ` at ${address}`}`;
    })
    .join(", ");
}

function changeName(type: ConfChangeType): string {
  switch (type) {
    case ConfChangeType.AddNode:
      return "add voter";
    case ConfChangeType.AddLearnerNode:
      return "add learner";
    case ConfChangeType.RemoveNode:
      return "remove";
    default:
      return `change ${type} of`;
  }
}

function addressesIn(context: Uint8Array): ReadonlyMap<bigint, string> {
  try {
    const { addresses } = fromBinary(MembershipContextSchema, context);
    return new Map(addresses.map(({ id, address }) => [id, address]));
  } catch {
    return new Map();
  }
}

function orUnknown(entry: Entry, describe: () => string): string {
  try {
    return describe();
  } catch {
    return `not decodable, ${entry.data.length} bytes: ${Buffer.from(entry.data.subarray(0, 16)).toString("hex")}`;
  }
}

/** Formats the start of a value as text or hexadecimal, with the full length if it is truncated. */
function shown(value: Uint8Array): string {
  const head = value.subarray(0, SHOWN_BYTES);
  const more = value.length > head.length ? ` … ${value.length} bytes` : "";
  try {
    // The cut may split a character. Streaming mode omits the incomplete one.
    const text = new TextDecoder("utf-8", { fatal: true }).decode(head, { stream: more !== "" });
    return `${JSON.stringify(text)}${more}`;
  } catch {
    return `0x${Buffer.from(head).toString("hex")}${more}`;
  }
}
