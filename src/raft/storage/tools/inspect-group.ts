// Reads the data of groups other than group 0 for inspection tools, skipping damaged parts.

import type { GroupId } from "../../core/types.js";
import type { LmdbFile, TreeInfo } from "../lmdb/lmdb-file.js";
import { readTree } from "../lmdb/lmdb-tree.js";
import { EntryReplay } from "../log/loading/entry-replay.js";
import {
  FIRST_ENTRY,
  FIRST_RECORD,
  type GroupEntryKey,
  groupKeyName,
  groupRecordKey,
  readGroupKey,
} from "../log/records/group-keys.js";
import { entryKeyName, GROUP_RECORD_KEYS, type GroupRecordKey } from "../log/records/keys.js";
import { entryRecordIndex, entryRecordProblem, groupChecksum } from "../log/records/record-codec.js";
import { decodeGroupState, decodeMembership, decodeSnapshot } from "../log/records/record-values.js";
import { quotedKey } from "../storage-fault.js";
import { type LogProblem, type LogRecords, readSealed } from "./log-items.js";

export interface GroupList {
  /** The groups in the file that were not removed. */
  readonly groupIds: readonly GroupId[];
  readonly removed: readonly GroupId[];
  /** False if damaged parts of the file may hide more groups. */
  readonly isComplete: boolean;
}

export type GroupRecords = Pick<
  LogRecords,
  "boundary" | "firstIndex" | "lastIndex" | "hardState" | "membership" | "snapshot"
>;

const NO_RECORD = Buffer.alloc(0);

/** An entry in its on-disk form. */
export interface StoredEntry {
  readonly key: GroupEntryKey;
  readonly record: Buffer;
  /** Whether the entry belongs to the log. Undefined if the data needed to decide is damaged. */
  readonly isAlive: boolean | undefined;
}

/** Lists all groups except group 0 that have a record. */
export function listGroups(file: LmdbFile, tree: TreeInfo | undefined): GroupList {
  const groupIds = new Set<GroupId>();
  const removed = new Set<GroupId>();
  let isComplete = true;
  const span = { from: FIRST_RECORD, to: FIRST_ENTRY };
  for (const item of tree === undefined ? [] : readTree(file, tree, span)) {
    const key = item.key && readGroupKey(item.key);
    if (key === undefined) isComplete = false;
    if (key?.kind !== "record") continue;
    if (key.name === GROUP_RECORD_KEYS.removed) removed.add(key.groupId);
    else groupIds.add(key.groupId);
  }
  return { groupIds: [...groupIds], removed: [...removed], isComplete };
}

/** Inspects one group other than group 0. */
export class GroupInspection {
  readonly problems: LogProblem[] = [];
  readonly records: GroupRecords;
  readonly #replay: EntryReplay | undefined;

  constructor(
    private readonly file: LmdbFile,
    private readonly tree: TreeInfo,
    private readonly groupId: GroupId,
    /** All groups in the file. */
    private readonly groupIds: readonly GroupId[],
  ) {
    const state = this.#read(GROUP_RECORD_KEYS.state, decodeGroupState);
    const replay = state && new EntryReplay(file.file, groupId, state);
    if (replay !== undefined && this.#takeAll(replay)) this.#replay = replay;
    const boundary = state?.extent.boundary;
    this.records = {
      boundary,
      firstIndex: boundary && boundary.index + 1n,
      lastIndex: this.#replay?.last,
      hardState: this.#replay?.hardState,
      membership: this.#read(GROUP_RECORD_KEYS.confState, decodeMembership),
      snapshot: this.#read(GROUP_RECORD_KEYS.snapshot, decodeSnapshot),
    };
  }

  /** Yields the entries in write order, including dead ones, and any damage between them. */
  *entries(): Generator<StoredEntry | LogProblem> {
    const positions = this.#replay?.positions;
    for (const { key, record, problem } of this.#storedEntries()) {
      if (problem !== undefined) yield problem;
      else if (key?.groupId === this.groupId) {
        yield { key, record, isAlive: positions && positions.at(key.index) === key.sequence };
      }
    }
  }

  /** Replays all entries. Returns false if an entry's key is lost, because that entry may have replaced any earlier one. */
  #takeAll(replay: EntryReplay): boolean {
    const checksum = groupChecksum(this.groupId);
    let isComplete = true;
    for (const { key, record } of this.#storedEntries()) {
      const index = entryRecordIndex(record);
      const isIntact = index !== undefined && entryRecordProblem(index, record, checksum) === undefined;
      const isOwn = key?.groupId === this.groupId;
      if (isOwn && !isIntact && this.#isOfAnother(record)) continue;
      if (isOwn && (index === undefined || index === key.index)) replay.take(key, record, isIntact);
      else if (key === undefined || isOwn) isComplete = false;
      else if (isIntact) {
        isComplete = false;
        const place = groupKeyName(key.groupId, entryKeyName(key.index));
        this.problems.push({ place, problem: `the key is damaged: the entry is of group ${this.groupId}` });
      }
    }
    return isComplete;
  }

  /** Whether the record belongs to another group. If so, its key is damaged, and it replaced nothing in this group. */
  #isOfAnother(record: Buffer): boolean {
    const index = entryRecordIndex(record);
    if (index === undefined) return false;
    return this.groupIds.some((id) => entryRecordProblem(index, record, groupChecksum(id)) === undefined);
  }

  /** Yields the entries of all groups. A missing key may mean several lost entries; a missing record means only that one. */
  *#storedEntries(): Generator<{
    readonly key: GroupEntryKey | undefined;
    readonly record: Buffer;
    readonly problem?: LogProblem;
  }> {
    for (const item of readTree(this.file, this.tree, { from: FIRST_ENTRY })) {
      const key = item.key && readGroupKey(item.key);
      if (key?.kind === "record") continue;
      if (item.kind === "value" && key !== undefined) yield { key, record: item.value };
      else {
        const place = item.kind === "damage" ? item.place : quotedKey(item.key);
        const problem = item.kind === "damage" ? item.problem : "the key is unknown to this program";
        yield { key, record: NO_RECORD, problem: { place, problem } };
      }
    }
  }

  #read<T>(key: GroupRecordKey, decode: (payload: Uint8Array) => T): T | undefined {
    const wanted = groupRecordKey(this.groupId, key);
    let record: Buffer | undefined;
    for (const item of readTree(this.file, this.tree, { from: wanted, to: wanted })) {
      if (item.kind === "value" && item.key.equals(wanted)) record = item.value;
    }
    return readSealed(this.groupId, key, record, decode, this.problems);
  }
}
