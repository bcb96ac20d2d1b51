// Reads long runs of entries directly from the file of an open log, bypassing lmdb. lmdb maps the file, and pages stay resident
// until the system needs the memory. A node that reads its whole log, to apply it or to send it to a peer, would appear to grow
// by the size of the log.

import type { Entry } from "../../../gen/eraftpb_pb.js";
import { entrySize } from "../../core/messages.js";
import type { GroupId, LogIndex } from "../../core/types.js";
import { LmdbFile } from "../lmdb/lmdb-file.js";
import { findDatabase, readTree } from "../lmdb/lmdb-tree.js";
import { GROUPS_DATABASE, groupEntryKey, readGroupKey } from "./records/group-keys.js";
import { ENTRIES_DATABASE, entryKey, entryKeyIndex } from "./records/keys.js";
import { entryRecordProblem, groupChecksum, readEntryRecord } from "./records/record-codec.js";
import type { SharedLog } from "./shared-log.js";

/** From this many entries on, the cost of opening the file is negligible. */
export const LONG_READ_ENTRIES = 256n;
/** Maximum average distance between a run's entries, which are interleaved with those of other groups. */
const MAX_SPREAD = 4;

/** The location of a run's entries in the file. */
interface RunSource {
  readonly database: string;
  readonly span: { readonly from: Buffer; readonly to: Buffer };
  /** Returns the index for a key, or undefined if the key does not belong to the run. */
  readonly indexOf: (key: Buffer) => LogIndex | undefined;
  readonly checksum: number;
}

/** Locates the entries `[low, high)` of group 0. */
export function firstGroupRun(low: LogIndex, high: LogIndex): RunSource {
  const span = { from: entryKey(low), to: entryKey(high - 1n) };
  return { database: ENTRIES_DATABASE, span, indexOf: entryKeyIndex, checksum: 0 };
}

/** Locates the entries `[low, high)` of another group. Returns undefined if they are too far apart to read in one pass. */
export function sharedRun(
  log: SharedLog,
  groupId: GroupId,
  low: LogIndex,
  high: LogIndex,
): RunSource | undefined {
  const from = log.positionOf(groupId, low);
  const to = log.positionOf(groupId, high - 1n);
  if (from === undefined || to === undefined || to - from > Number(high - low) * MAX_SPREAD) return undefined;
  return {
    database: GROUPS_DATABASE,
    span: { from: groupEntryKey(from, groupId, low), to: groupEntryKey(to, groupId, high - 1n) },
    indexOf(key) {
      const entry = readGroupKey(key);
      if (entry?.kind !== "entry" || entry.groupId !== groupId) return undefined;
      return log.positionOf(groupId, entry.index) === entry.sequence ? entry.index : undefined;
    },
    checksum: groupChecksum(groupId),
  };
}

/**
 * Reads entries from `low` on, like `Storage.entries`. Returns fewer or none if the file does not show them intact; the caller
 * then falls back to lmdb. While a write is in flight, the result may predate the last write, so the caller must check the term
 * of the last entry.
 */
export function readLongRun(file: string, source: RunSource, low: LogIndex, maxBytes: number): Entry[] {
  const run: Entry[] = [];
  let lmdb: LmdbFile | undefined;
  try {
    lmdb = LmdbFile.open(file);
    const tree = findDatabase(lmdb, source.database);
    if (tree === undefined) return run;
    let bytes = 0;
    for (const item of readTree(lmdb, tree, source.span)) {
      if (item.kind !== "value" || item.key.compare(source.span.to) > 0) break;
      const index = source.indexOf(item.key);
      // The first page may hold earlier entries, and entries of other groups are interleaved.
      if (index === undefined || index < low) continue;
      if (index !== low + BigInt(run.length)) break;
      if (entryRecordProblem(index, item.value, source.checksum) !== undefined) break;
      const entry = readEntryRecord(item.value);
      bytes += entrySize(entry);
      if (bytes > maxBytes && run.length > 0) break;
      run.push(entry);
    }
  } catch {
    // A meta page is being written, or no file descriptor is available. Neither affects a read through lmdb.
  } finally {
    lmdb?.close();
  }
  return run;
}
