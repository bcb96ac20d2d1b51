// Reads the data of groups other than group 0 for inspection tools, skipping damaged parts.

import type { LogDatabase } from "../../../gen/records/raft_pb.js";
import type { GroupId, LogIndex } from "../../core/types.js";
import type { LmdbFile, TreeInfo } from "../lmdb/lmdb-file.js";
import { type KeySpan, readTree, type TreeItem } from "../lmdb/lmdb-tree.js";
import { EntryReplay } from "../log/loading/entry-replay.js";
import type { LostBatch } from "../log/loading/lost-batch.js";
import { PutOverlay } from "../log/loading/put-overlay.js";
import {
  FIRST_ENTRY,
  FIRST_RECORD,
  type GroupEntryKey,
  groupKeyName,
  groupRecordKey,
  readGroupKey,
  sequenceIn,
} from "../log/records/group-keys.js";
import { GROUP_RECORD_KEYS, type GroupRecordKey, runKeyName } from "../log/records/keys.js";
import { groupChecksum } from "../log/records/record-codec.js";
import { decodeGroupState, decodeMembership, decodeSnapshot } from "../log/records/record-values.js";
import { claimedRun, isRecordOf } from "../log/records/run-codec.js";
import type { Put } from "../log/write-set.js";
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

/** A run in its on-disk form. */
export interface StoredRun {
  readonly key: GroupEntryKey;
  readonly record: Buffer;
}

/** Lists all groups except group 0 that have a record. */
export function listGroups(tree: StoredTree | undefined): GroupList {
  const groupIds = new Set<GroupId>();
  const removed = new Set<GroupId>();
  let isComplete = true;
  const span = { from: FIRST_RECORD, to: FIRST_ENTRY };
  for (const item of tree?.items(span) ?? []) {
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
    private readonly tree: StoredTree,
    private readonly groupId: GroupId,
    /** All groups in the file. */
    private readonly groupIds: readonly GroupId[],
  ) {
    const state = this.#read(GROUP_RECORD_KEYS.state, decodeGroupState);
    const replay = state && new EntryReplay(tree.file.file, groupId, state);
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

  /** Yields the runs in write order, including dead ones, and any damage between them. */
  *runs(): Generator<StoredRun | LogProblem> {
    for (const { key, record, problem } of this.#storedRuns()) {
      if (problem !== undefined) yield problem;
      else if (key?.groupId === this.groupId) yield { key, record };
    }
  }

  /** Whether this entry of a run is known not to belong to the log. */
  isDead(run: GroupEntryKey, index: LogIndex): boolean {
    return this.#replay !== undefined && this.#replay.positions.at(index) !== sequenceIn(run, index);
  }

  /** Replays all runs. Returns false if the key of one is lost, because it may have replaced any earlier entry. */
  #takeAll(replay: EntryReplay): boolean {
    const checksum = groupChecksum(this.groupId);
    let isComplete = true;
    for (const { key, record } of this.#storedRuns()) {
      const claimed = claimedRun(record) ?? key;
      const isIntact = isRecordOf(checksum, record);
      const isOwn = key?.groupId === this.groupId;
      // The key of another group's record is damaged, and has replaced nothing in this group.
      if (isOwn && !isIntact && this.groupIds.some((id) => isRecordOf(groupChecksum(id), record))) continue;
      if (isOwn && claimed?.index === key.index && claimed.count === key.count)
        replay.take(key, record, isIntact);
      else if (key === undefined || isOwn) isComplete = false;
      else if (isIntact) {
        isComplete = false;
        const place = groupKeyName(key.groupId, runKeyName(key));
        this.problems.push({ place, problem: `the key is damaged: the entry is of group ${this.groupId}` });
      }
    }
    return isComplete;
  }

  /** Yields the runs of all groups. A missing key may mean several lost runs; a missing record means only that one. */
  *#storedRuns(): Generator<{
    readonly key: GroupEntryKey | undefined;
    readonly record: Buffer;
    readonly problem?: LogProblem;
  }> {
    for (const item of this.tree.items({ from: FIRST_ENTRY })) {
      const key = item.key && readGroupKey(item.key);
      if (key?.kind === "record") continue;
      if (item.kind === "value" && key !== undefined) yield { key, record: item.value };
      else if (item.kind === "damage" && key !== undefined) {
        const place = groupKeyName(key.groupId, runKeyName(key));
        yield { key, record: NO_RECORD, problem: { place, problem: item.problem } };
      } else {
        const place = item.kind === "damage" ? item.place : quotedKey(item.key);
        const problem = item.kind === "damage" ? item.problem : "the key is unknown to this program";
        yield { key, record: NO_RECORD, problem: { place, problem } };
      }
    }
  }

  #read<T>(key: GroupRecordKey, decode: (payload: Uint8Array) => T): T | undefined {
    const wanted = groupRecordKey(this.groupId, key);
    let record: Buffer | undefined;
    for (const item of this.tree.items({ from: wanted, to: wanted })) {
      if (item.kind === "value" && item.key.equals(wanted)) record = item.value;
    }
    return readSealed(this.groupId, key, record, decode, this.problems);
  }
}

/** One database of a log's file, as a start would find it: with the puts of a lost batch. */
export class StoredTree {
  readonly #puts: readonly Put[];

  constructor(
    readonly file: LmdbFile,
    private readonly database: LogDatabase,
    private readonly tree: TreeInfo,
    lostBatch: LostBatch | undefined,
  ) {
    this.#puts = lostBatch?.puts.filter((put) => put.database === database) ?? [];
  }

  /** See `readTree`. */
  *items(span?: KeySpan): Generator<TreeItem> {
    const overlay = new PutOverlay(this.#puts);
    for (const item of readTree(this.file, this.tree, span)) {
      if (item.key !== undefined) yield* overlay.takeUpTo(this.database, item.key).map(itemOf);
      // A start refuses a damaged page, even if the batch would replace its value.
      if (item.kind !== "value" || !overlay.hasReplaced(this.database, item.key)) yield item;
    }
    yield* overlay.takeRest().map(itemOf);
  }
}

function itemOf({ key, value }: Put): TreeItem {
  return { kind: "value", key, value };
}
