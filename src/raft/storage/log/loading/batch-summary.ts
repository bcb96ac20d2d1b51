// Says what a lost batch contains, for the log of a start and for the tools.

import { LogDatabase } from "../../../../gen/records/raft_pb.js";
import type { GroupId } from "../../../core/types.js";
import { readGroupKey } from "../records/group-keys.js";
import { groupOfPage } from "../records/key-records.js";
import { readEntryKey } from "../records/keys.js";
import type { Put } from "../write-set.js";
import type { LostBatch } from "./lost-batch.js";

export interface BatchSummary {
  readonly entries: number;
  /** The metadata records, such as a hard state. */
  readonly records: number;
  /** The number of groups that the batch has written to. */
  readonly groups: number;
}

export function summarizeBatch({ puts }: LostBatch): BatchSummary {
  const counts = puts.map(entriesIn);
  const groups = new Set(puts.map(groupOf));
  return {
    entries: counts.reduce((sum, count) => sum + count, 0),
    records: counts.filter((count) => count === 0).length,
    groups: groups.size,
  };
}

export function describeLostBatch(batch: LostBatch): string {
  const { entries, records } = summarizeBatch(batch);
  return `${entries} entries and ${records} other records, whose commit was interrupted: the next start restores them, and they count here`;
}

function groupOf({ database, key }: Put): GroupId | undefined {
  if (database === LogDatabase.KEYS) return groupOfPage(key);
  return database === LogDatabase.GROUPS ? readGroupKey(key)?.groupId : 0n;
}

function entriesIn({ database, key }: Put): number {
  if (database === LogDatabase.ENTRIES) return readEntryKey(key)?.count ?? 0;
  const item = database === LogDatabase.GROUPS ? readGroupKey(key) : undefined;
  return item?.kind === "entry" ? item.count : 0;
}
