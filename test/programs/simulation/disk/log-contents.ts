// Reads a log from a simulated disk, independently of the production code that wrote it.

import { type LogIndex, maxOf, type Term } from "../../../../src/raft/core/types.js";
import type { Disk } from "./disk.js";

export type LogAndSnapshots = Pick<Disk, "log" | "snapshots">;

/** The offsets of the term and the type in the record of an entry. */
const RECORD_TERM_AT = 12;
const RECORD_TYPE_AT = 20;

export function lastIndexOf({ log }: LogAndSnapshots): LogIndex {
  return log?.records.get("/raft/last_index")?.readBigUInt64BE(4) ?? 0n;
}

/** Whether the entry is in the log, or is covered by a snapshot or a compaction. */
export function holds(disk: LogAndSnapshots, index: LogIndex, term: Term): boolean {
  const { log, snapshots } = disk;
  if ((snapshots.latest?.metadata?.index ?? 0n) >= index) return true;
  if (log === undefined) return false;
  if (index < (log.records.get("/raft/first_index")?.readBigUInt64BE(4) ?? 0n)) return true;
  const record = log.entries.get(index);
  // A torn record may end anywhere.
  if (record === undefined || record.length < RECORD_TYPE_AT) return false;
  return index <= lastIndexOf(disk) && record.readBigUInt64BE(RECORD_TERM_AT) === term;
}

/** Whether the log or a snapshot ends at this index or later. */
export function reaches(disk: LogAndSnapshots, index: LogIndex): boolean {
  return maxOf(lastIndexOf(disk), disk.snapshots.latest?.metadata?.index ?? 0n) >= index;
}

export function hasConfChangeAfter({ log }: LogAndSnapshots, index: LogIndex): boolean {
  return [...(log?.entries ?? [])].some(
    ([at, record]) =>
      at > index && record.length > RECORD_TYPE_AT + 4 && record.readInt32BE(RECORD_TYPE_AT) !== 0,
  );
}
