// The items that inspection tools find in a log.

import type { Entry, HardState, Snapshot } from "../../../gen/eraftpb_pb.js";
import type { MembershipRecord } from "../../../gen/records/raft_pb.js";
import type { GroupId, LogIndex } from "../../core/types.js";
import { groupKeyName } from "../log/records/group-keys.js";
import { type GroupRecordKey, RECORD_KEYS, type RecordKey, runKeyName } from "../log/records/keys.js";
import { groupChecksum, unsealRecord } from "../log/records/record-codec.js";
import type { LogIdentity, LogPosition } from "../log/records/record-values.js";
import type { Run } from "../log/records/run.js";
import { bytesInRun, readRun, runProblem } from "../log/records/run-codec.js";

/** A defect in the file. */
export interface LogProblem {
  /** A key, a page, or a range of keys. */
  readonly place: string;
  readonly problem: string;
}

/** The metadata records. Missing or damaged ones are undefined, and are listed in `problems`. */
export interface LogRecords {
  readonly formatVersion: bigint | undefined;
  readonly identity: LogIdentity | undefined;
  /** The last position that was compacted or covered by a snapshot. The log begins after it. */
  readonly boundary: LogPosition | undefined;
  readonly firstIndex: LogIndex | undefined;
  readonly lastIndex: LogIndex | undefined;
  readonly hardState: HardState | undefined;
  readonly membership: MembershipRecord | undefined;
  /** The snapshot that last replaced the log. Also undefined if there never was one. */
  readonly snapshot: Snapshot | undefined;
}

/**
 * Whether an entry in the file is committed. This has nothing to do with a replica's standing, which results from comparing states.
 * - `committed`: at or before the commit index on disk.
 * - `uncommitted`: after it. The entry may still be committed, because the commit index is only written along with other changes.
 * - `leftover`: outside the log and waiting to be deleted; it has no meaning.
 * - `unknown`: the records needed to decide are damaged.
 */
export type EntryStanding = "committed" | "uncommitted" | "leftover" | "unknown";

export type LogItem =
  | {
      readonly kind: "entry";
      readonly entry: Entry;
      /** The entry's share of its record. The last entry of a run is charged for the header. */
      readonly recordBytes: number;
      readonly standing: EntryStanding;
    }
  | ({ readonly kind: "damage" } & LogProblem);

/** Decodes the entries of a run, or describes its damage. */
export function* itemsOfRun(
  groupId: GroupId,
  run: Run,
  record: Buffer,
  standingOf: (index: LogIndex) => EntryStanding,
): Generator<LogItem> {
  const problem = runProblem(run, record, groupChecksum(groupId));
  if (problem !== undefined) {
    const text =
      problem === "malformed"
        ? "the record contradicts itself"
        : "the checksum does not match: the record was damaged after it was written";
    yield damage(groupKeyName(groupId, runKeyName(run)), text);
    return;
  }
  let bytesLeft = record.length;
  for (const entry of readRun(run, record)) {
    const recordBytes = entry.index === run.index ? bytesLeft : bytesInRun(entry);
    bytesLeft -= recordBytes;
    yield { kind: "entry", entry, recordBytes, standing: standingOf(entry.index) };
  }
}

export function damage(place: string, problem: string): LogItem {
  return { kind: "damage", place, problem };
}

/** Decodes a metadata record. If it cannot be read, adds the reason to `problems`. */
export function readSealed<T>(
  groupId: GroupId,
  key: RecordKey | GroupRecordKey,
  record: Buffer | undefined,
  decode: (payload: Uint8Array) => T,
  problems: LogProblem[],
): T | undefined {
  const place = groupKeyName(groupId, key);
  const payload = record === undefined ? undefined : unsealRecord(key, record, groupChecksum(groupId));
  if (record === undefined) {
    if (key !== RECORD_KEYS.snapshot) problems.push({ place, problem: "the record is missing" });
  } else if (payload === undefined) {
    problems.push({ place, problem: "the checksum does not match" });
  } else {
    try {
      return decode(new Uint8Array(payload));
    } catch {
      problems.push({ place, problem: "the record cannot be decoded" });
    }
  }
  return undefined;
}
