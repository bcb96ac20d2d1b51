// Inspects the log of a node, whether it is stopped, running or damaged. Takes no lock, changes nothing, and skips unreadable
// parts. Intended for tools: a node opens its log with open-log.ts, which verifies everything.

import { existsSync, statSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { open } from "lmdb";
import type { GroupId, LogIndex } from "../../core/types.js";
import { findHolder } from "../folder-lock.js";
import { environmentOptions } from "../lmdb/environment-options.js";
import { corrupt, LmdbFile, type TreeInfo } from "../lmdb/lmdb-file.js";
import { databaseName, readTree } from "../lmdb/lmdb-tree.js";
import { GROUPS_DATABASE } from "../log/records/group-keys.js";
import {
  ENTRIES_DATABASE,
  entryKey,
  entryKeyIndex,
  GROUPS_MARK,
  RECORD_KEYS,
  type RecordKey,
} from "../log/records/keys.js";
import {
  decodeHardState,
  decodeIdentity,
  decodeIndex,
  decodeMembership,
  decodePosition,
  decodeSnapshot,
} from "../log/records/record-values.js";
import { quotedKey, StorageFault } from "../storage-fault.js";
import { LOG_FILE } from "../storage-files.js";
import { GroupInspection, type GroupList, listGroups } from "./inspect-group.js";
import {
  damage,
  type EntryStanding,
  type LogItem,
  type LogProblem,
  type LogRecords,
  readEntry,
  readSealed,
} from "./log-items.js";

/** An inclusive range of indexes. */
export interface IndexRange {
  readonly from?: LogIndex | undefined;
  readonly to?: LogIndex | undefined;
}

export interface InspectOptions {
  /** The group whose log to inspect. Default: group 0. */
  readonly group?: GroupId | undefined;
  /** Whether the caller holds the folder's lock, so that there are no writes. */
  readonly exclusive?: boolean | undefined;
}

const MAX_INDEX = 2n ** 64n - 1n;
/** A running node alternates between the two meta pages, so they may not match if it writes between the two reads. */
const META_ATTEMPTS = 50;
const MAX_NAMED_GROUPS = 10;

/** One group's data in a file. */
interface GroupContents {
  readonly records: LogRecords;
  readonly problems: readonly LogProblem[];
  readonly entries: TreeInfo | GroupInspection | undefined;
}

/** A read-only view of a log. Must be closed: it stops a running node from reusing pages, so the file may grow. */
export class LogInspector {
  private constructor(
    /** The file as of the time it was opened, regardless of later writes. */
    readonly file: LmdbFile,
    readonly groupId: GroupId,
    private readonly contents: GroupContents,
    /** All groups in the file except group 0. */
    readonly groups: GroupList,
    /** The process that currently has the log open. */
    readonly holderPid: number | undefined,
    private readonly unpin: () => Promise<void>,
  ) {}

  /**
   * Opens a log for inspection.
   * @param path a node's data folder, its log folder, or the log file
   * @throws StorageFault if the file is missing, its first pages are invalid, or it has no such group
   */
  static async open(path: string, options: InspectOptions = {}): Promise<LogInspector> {
    const file = findLogFile(path);
    const holder = options.exclusive === true ? undefined : await findHolder(dirname(file));
    const isRunning = holder !== undefined;
    // Open the file before pinning its pages: if another file replaces it meanwhile, this one is no longer written.
    let lmdb = lookBetweenWrites(() => LmdbFile.open(file), isRunning);
    let unpin = async (): Promise<void> => {};
    try {
      if (isRunning) {
        unpin = pinPages(file);
        lmdb = lookBetweenWrites(() => lmdb.readAgain(), isRunning);
      }
      const { groupTree, ...ownContents } = readRecords(lmdb);
      const groups = listGroups(lmdb, groupTree);
      const { group = 0n } = options;
      const contents = group === 0n ? ownContents : readGroup(lmdb, group, ownContents, groupTree, groups);
      return new LogInspector(lmdb, group, contents, groups, holder?.pid, unpin);
    } catch (error) {
      lmdb.close();
      await unpin();
      throw error;
    }
  }

  get path(): string {
    return this.file.file;
  }

  get records(): LogRecords {
    return this.contents.records;
  }

  /** Problems with the metadata records and the pages that hold them. */
  get problems(): readonly LogProblem[] {
    return this.contents.problems;
  }

  get fileBytes(): number {
    return this.file.fileBytes;
  }

  /** Yields the entries in `range` in key order, and any damage between them. */
  *items(range: IndexRange = {}): Generator<LogItem> {
    const { entries } = this.contents;
    if (entries === undefined) return;
    const from = range.from ?? 0n;
    const to = range.to ?? MAX_INDEX;
    if (entries instanceof GroupInspection) {
      yield* this.#groupItems(entries, from, to);
      return;
    }
    const span = { from: entryKey(from), to: entryKey(to) };
    for (const item of readTree(this.file, entries, span)) {
      if (item.kind === "damage") yield damage(item.place, item.problem);
      else if (item.kind === "tree")
        yield damage(quotedKey(item.key), "a tree was found where an entry was expected");
      else {
        const index = entryKeyIndex(item.key);
        if (index === undefined) yield damage(quotedKey(item.key), "the key is not that of an entry");
        else if (index !== GROUPS_MARK && index >= from && index <= to)
          yield readEntry(0n, index, item.value, this.#standingOf(index));
      }
    }
  }

  *#groupItems(group: GroupInspection, from: LogIndex, to: LogIndex): Generator<LogItem> {
    for (const item of group.entries()) {
      if ("problem" in item) yield damage(item.place, item.problem);
      else if (item.key.index >= from && item.key.index <= to) {
        const { groupId, index } = item.key;
        yield readEntry(
          groupId,
          index,
          item.record,
          item.isAlive === false ? "leftover" : this.#standingOf(index),
        );
      }
    }
  }

  async close(): Promise<void> {
    this.file.close();
    await this.unpin();
  }

  #standingOf(index: LogIndex): EntryStanding {
    const { boundary, lastIndex, hardState } = this.records;
    if (boundary === undefined || lastIndex === undefined) return "unknown";
    if (index <= boundary.index || index > lastIndex) return "leftover";
    if (hardState === undefined) return "unknown";
    return index <= hardState.commit ? "committed" : "uncommitted";
  }
}

/** @throws StorageFault if there is no such group */
function readGroup(
  file: LmdbFile,
  groupId: GroupId,
  { records, problems }: GroupContents,
  tree: TreeInfo | undefined,
  groups: GroupList,
): GroupContents {
  // The pages that lead to the groups may be lost too.
  const isWhole = tree === undefined ? problems.length === 0 : groups.isComplete;
  const isThere = groups.groupIds.includes(groupId) || (!isWhole && !groups.removed.includes(groupId));
  if (tree === undefined || !isThere) throw noSuchGroup(file.file, groupId, groups, isWhole);
  const group = new GroupInspection(file, tree, groupId, groups.groupIds);
  return {
    records: { ...records, ...group.records },
    problems: [...problems, ...group.problems],
    entries: group,
  };
}

function noSuchGroup(
  file: string,
  groupId: GroupId,
  { groupIds, removed }: GroupList,
  isWhole: boolean,
): StorageFault {
  if (!isWhole && !removed.includes(groupId))
    return corrupt(file, `group ${groupId}`, "the page that refers to its data is damaged");
  const some = groupIds.slice(0, MAX_NAMED_GROUPS).join(", ");
  const others =
    groupIds.length > MAX_NAMED_GROUPS ? `${some} and ${groupIds.length - MAX_NAMED_GROUPS} more` : some;
  return new StorageFault(removed.includes(groupId) ? "removed" : "inconsistent", {
    file,
    problem: removed.includes(groupId) ? `group ${groupId} was removed` : `there is no group ${groupId}`,
    remedy: groupIds.length === 0 ? "it has group 0 only" : `it has group 0, and ${others}`,
  });
}

/**
 * Finds the log file, given a data folder, a log folder, or the file itself.
 * @throws StorageFault
 */
export function findLogFile(path: string): string {
  const candidates =
    basename(path) === LOG_FILE ? [path] : [join(path, "log", LOG_FILE), join(path, LOG_FILE)];
  for (const candidate of candidates) {
    // `throwIfNoEntry: false` is not enough: `statSync` still throws if a parent in the path is a file.
    if (existsSync(candidate) && statSync(candidate).isFile()) return candidate;
  }
  throw new StorageFault("notLmdb", {
    file: path,
    problem: `there is no log here: no ${candidates.join(" and no ")}`,
    remedy: "specify the data folder of a node (its --data)",
  });
}

/** Opens an lmdb read transaction, so that the pages now in use are not overwritten. Returns a function that ends it. */
function pinPages(file: string): () => Promise<void> {
  // Check the meta pages first: lmdb would crash the process on a file that is not an LMDB file.
  lookBetweenWrites(() => LmdbFile.open(file), true).close();
  const root = open<Buffer, Buffer>({ ...environmentOptions(file), readOnly: true });
  const transaction = root.useReadTransaction();
  return async () => {
    transaction.done();
    await root.close();
  };
}

function lookBetweenWrites(look: () => LmdbFile, isRunning: boolean): LmdbFile {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return look();
    } catch (error) {
      if (!isRunning || attempt === META_ATTEMPTS) throw error;
    }
  }
}

/** Reads the records of group 0, and locates the tree of the other groups. */
function readRecords(file: LmdbFile): GroupContents & { readonly groupTree: TreeInfo | undefined } {
  const problems: LogProblem[] = [];
  const sealed = new Map<string, Buffer>();
  let entries: TreeInfo | undefined;
  let groupTree: TreeInfo | undefined;
  for (const item of readTree(file, file.meta.mainTree)) {
    if (item.kind === "damage") problems.push({ place: item.place, problem: item.problem });
    else if (item.kind === "value") sealed.set(item.key.toString("latin1"), Buffer.from(item.value));
    else if (databaseName(item.key) === ENTRIES_DATABASE) entries = item.info;
    else if (databaseName(item.key) === GROUPS_DATABASE) groupTree = item.info;
    else problems.push({ place: quotedKey(item.key), problem: "there should be no such database" });
  }
  if (entries === undefined) problems.push({ place: "the database entries", problem: "it is missing" });
  const known: ReadonlySet<string> = new Set(Object.values(RECORD_KEYS));
  for (const key of sealed.keys()) {
    if (!known.has(key))
      problems.push({ place: JSON.stringify(key), problem: "the key is unknown to this program" });
  }
  const read = <T>(key: RecordKey, decode: (payload: Uint8Array) => T): T | undefined =>
    readSealed(0n, key, sealed.get(key), decode, problems);
  const records: LogRecords = {
    formatVersion: read(RECORD_KEYS.format, decodeIndex),
    identity: read(RECORD_KEYS.identity, decodeIdentity),
    boundary: read(RECORD_KEYS.boundary, decodePosition),
    firstIndex: read(RECORD_KEYS.firstIndex, decodeIndex),
    lastIndex: read(RECORD_KEYS.lastIndex, decodeIndex),
    hardState: read(RECORD_KEYS.hardState, decodeHardState),
    membership: read(RECORD_KEYS.confState, decodeMembership),
    snapshot: read(RECORD_KEYS.snapshot, decodeSnapshot),
  };
  return { records, problems, entries, groupTree };
}
