// Reads a group's entries from the runs that hold them, through lmdb or directly from the file.

import type { Entry } from "../../../gen/eraftpb_pb.js";
import { entrySize } from "../../core/messages.js";
import { type GroupId, type LogIndex, minOf } from "../../core/types.js";
import { damagedRecord, missingEntry } from "../storage-fault.js";
import { groupEntryKey, groupKeyName, readGroupKey, sequenceIn } from "./records/group-keys.js";
import { entryKey, entryKeyName, readEntryKey, runKeyName } from "./records/keys.js";
import { groupChecksum } from "./records/record-codec.js";
import { firstIndexOf, type Run } from "./records/run.js";
import { readRun, runProblem } from "./records/run-codec.js";
import type { SharedLog } from "./shared-log.js";
import type { StoredItem } from "./write-set.js";

/** Returns the first item of a database at or after a key. Its value must not be overwritten later. */
export type Seek = (key: Buffer) => StoredItem | undefined;

interface FoundRun {
  readonly run: Run;
  readonly record: Buffer;
  /** The last entry of the run that belongs to the log. */
  readonly last: LogIndex;
}

export interface EntrySource {
  readonly groupId: GroupId;
  /** Returns the run that should hold the entry at `index`. */
  find(index: LogIndex): FoundRun | undefined;
}

export function firstGroupSource(seek: Seek): EntrySource {
  return {
    groupId: 0n,
    find(index) {
      const item = seek(entryKey(index));
      const run = item && readEntryKey(item.key);
      return item && run && { run, record: item.value, last: run.index };
    },
  };
}

export function sharedSource(seek: Seek, log: SharedLog, groupId: GroupId): EntrySource {
  const positions = log.positionsOf(groupId);
  return {
    groupId,
    find(index) {
      const sequence = positions?.at(index);
      if (positions === undefined || sequence === undefined) return undefined;
      const item = seek(groupEntryKey(sequence, groupId, index));
      const run = item && readGroupKey(item.key);
      if (item === undefined || run?.kind !== "entry") return undefined;
      if (run.groupId !== groupId || sequenceIn(run, index) !== sequence) return undefined;
      return { run, record: item.value, last: minOf(run.index, positions.lastInSequence(index)) };
    },
  };
}

/**
 * Reads the entries `[low, high)`. Returns as many as fit into `maxBytes`, but at least one.
 * @throws StorageFault `gap` or `checksum`
 */
export function readStoredEntries(
  file: string,
  source: EntrySource,
  low: LogIndex,
  high: LogIndex,
  maxBytes: number,
): Entry[] {
  const { groupId } = source;
  const checksum = groupChecksum(groupId);
  const entries: Entry[] = [];
  let bytes = 0;
  for (let next = low; next < high;) {
    const found = source.find(next);
    if (found === undefined || firstIndexOf(found.run) > next || found.last < next) {
      throw missingEntry(file, groupKeyName(groupId, entryKeyName(next)));
    }
    const { run, record } = found;
    if (runProblem(run, record, checksum) !== undefined) {
      throw damagedRecord(file, groupKeyName(groupId, runKeyName(run)));
    }
    const last = minOf(found.last, high - 1n);
    for (const entry of readRun(run, record, next)) {
      bytes += entrySize(entry);
      if (bytes > maxBytes && entries.length > 0) return entries;
      entries.push(entry);
      if (entry.index === last) break;
    }
    next = last + 1n;
  }
  return entries;
}
