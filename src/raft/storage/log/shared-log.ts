// Tracks the positions of the entries of all groups except group 0. They share one database, in write order. A replaced,
// truncated or compacted entry stays in place, dead, until enough are dead to justify a scan of all entries. Each page is then
// rewritten once for many deletions, instead of once for each. A run is deleted when all of its entries are dead.

import type { GroupId } from "../../core/types.js";
import { EntryPositions } from "./entry-positions.js";
import type { GroupLogChange } from "./group-change.js";
import { type GroupEntryKey, groupEntryKey, readGroupKey } from "./records/group-keys.js";
import { groupChecksum } from "./records/record-codec.js";

/** Reads up to `limit` keys of the database in order, starting at `from`. */
export type KeyReader = (from: Buffer, limit: number) => Iterable<Buffer>;

/** The scan starts only when dead entries take this many bytes and reach this fraction of the live ones. */
const MIN_DEAD_BYTES = 1024 ** 2;
const DEAD_PER_LIVE = 0.5;
/** Keys scanned per allowed deletion. */
const KEYS_SCANNED_PER_DELETION = 4;

/** The state of a group whose entries are in the shared database. */
export interface SharedGroup {
  readonly positions: EntryPositions;
  /** The checksum of the group's id. */
  readonly checksum: number;
}

/** A scan of the entries, by their sequence numbers. */
interface Walk {
  from: number;
  readonly end: number;
  /** The dead entries at the start of the scan, less those that it has deleted. */
  left: number;
}

export class SharedLog {
  readonly #groups = new Map<GroupId, SharedGroup>();
  /** The number of entries of each damaged group. None of them is deleted. */
  readonly #kept = new Map<GroupId, number>();
  #next = 1;
  #live = 0;
  /** Number of entries in the file, including dead ones. */
  #stored = 0;
  /** Total size of those entries. */
  #storedBytes = 0;
  /** The dead entries that the last scan has left, because their runs have live ones too. They must not cause the next scan. */
  #spared = 0;
  /** Each group's part of the entries that the current or the last scan has spared. */
  readonly #sparedOf = new Map<SharedGroup, number>();
  #walk: Walk | undefined;

  /** Records a run that was found while loading the file. */
  found({ sequence, count }: GroupEntryKey, bytes: number): void {
    this.#stored += count;
    this.#storedBytes += bytes;
    this.#next = Math.max(this.#next, sequence + 1);
  }

  /**
   * Registers the entries of a group that was loaded intact.
   * @param sequence the sequence number in its state record. Entries with a lower number count as older than the record, so new
   *   entries must not get one, even if all entries with higher numbers were deleted.
   */
  adopt(groupId: GroupId, positions: EntryPositions, sequence: number): void {
    this.#next = Math.max(this.#next, sequence);
    this.#groups.set(groupId, { positions, checksum: groupChecksum(groupId) });
    this.#live += positions.size;
  }

  /** Registers the entries of a damaged group, so that they are kept. */
  keep(groupId: GroupId, entries: number): void {
    this.#kept.set(groupId, entries);
    this.#live += entries;
  }

  /** Returns the state of a group that is about to be written, creating it if necessary. */
  groupOf(groupId: GroupId): SharedGroup {
    let group = this.#groups.get(groupId);
    if (group === undefined) {
      group = { positions: new EntryPositions(), checksum: groupChecksum(groupId) };
      this.#groups.set(groupId, group);
    }
    return group;
  }

  /** Applies a batch's changes to a group. Returns the sequence number of its first new entry. */
  write(group: SharedGroup, { entries, extent }: Pick<GroupLogChange, "entries" | "extent">): number {
    const { positions } = group;
    const first = entries[0]?.index;
    const count = entries.length;
    const sequence = this.#next;
    const before = positions.size;
    // Drop first, because the new entries may follow a snapshot that extends past the old ones.
    positions.dropBefore(extent.boundary.index + 1n);
    positions.truncateFrom(first ?? extent.last + 1n);
    if (positions.size < before) this.#stopSparing(group);
    if (first !== undefined) positions.append(first, sequence, count);
    this.#live += positions.size - before;
    this.#next += count;
    this.#stored += count;
    return sequence;
  }

  /** Adds the size of newly written entries. */
  grew(bytes: number): void {
    this.#storedBytes += bytes;
  }

  remove(groupId: GroupId): void {
    const group = this.#groups.get(groupId);
    if (group !== undefined) this.#stopSparing(group);
    this.#live -= group?.positions.size ?? this.#kept.get(groupId) ?? 0;
    this.#groups.delete(groupId);
    this.#kept.delete(groupId);
  }

  /** Returns undefined for a group that is damaged or unknown. */
  positionsOf(groupId: GroupId): EntryPositions | undefined {
    return this.#groups.get(groupId)?.positions;
  }

  /** The sequence number of the next entry to be written. */
  get nextSequence(): number {
    return this.#next;
  }

  /** Number of entries in the file, including dead ones. */
  get stored(): number {
    return this.#stored;
  }

  /** Number of dead entries that wait to be deleted. */
  get dead(): number {
    return Math.max(0, this.#stored - this.#live - this.#spared);
  }

  /** Whether keys are due to be deleted. */
  get isCollecting(): boolean {
    if (this.#walk !== undefined) return true;
    const { dead } = this;
    return dead * this.#entryBytes >= MIN_DEAD_BYTES && dead >= this.#live * DEAD_PER_LIVE;
  }

  /** Starts a scan regardless of the thresholds, for example when space is low. */
  collectAll(): void {
    if (this.#stored > this.#live) this.#walk ??= this.#newWalk();
  }

  /** Returns up to `limit` keys of dead runs, which the caller must delete. */
  collect(limit: number, keys: KeyReader): Buffer[] {
    const dead: Buffer[] = [];
    if (!this.isCollecting || limit === 0) return dead;
    this.#walk ??= this.#newWalk();
    const walk = this.#walk;
    let looks = limit * KEYS_SCANNED_PER_DELETION;
    let deleted = 0;
    for (const key of keys(groupEntryKey(walk.from, 0n, 0n), looks)) {
      const run = readGroupKey(key);
      if (run?.kind !== "entry" || run.sequence >= walk.end) break;
      looks -= 1;
      walk.from = run.sequence + 1;
      if (this.isAlive(run)) {
        this.#spare(run);
        continue;
      }
      deleted += run.count;
      if (dead.push(key) === limit) break;
    }
    this.#storedBytes -= deleted * this.#entryBytes;
    this.#stored -= deleted;
    walk.left -= deleted;
    if (looks > 0 && dead.length < limit) {
      this.#walk = undefined;
      this.#spared = Math.max(0, walk.left);
    }
    return dead;
  }

  #spare(run: GroupEntryKey): void {
    const group = this.#groups.get(run.groupId);
    if (group === undefined) return;
    const dead = run.count - group.positions.countOf(run);
    if (dead > 0) this.#sparedOf.set(group, (this.#sparedOf.get(group) ?? 0) + dead);
  }

  /** The group has lost entries, so the runs that were spared for them may be dead by now. */
  #stopSparing(group: SharedGroup): void {
    const entries = this.#sparedOf.get(group) ?? 0;
    this.#sparedOf.delete(group);
    if (this.#walk === undefined) this.#spared = Math.max(0, this.#spared - entries);
    else this.#walk.left -= entries;
  }

  #spareNothing(): void {
    this.#spared = 0;
    this.#sparedOf.clear();
  }

  #newWalk(): Walk {
    this.#spareNothing();
    return { from: 0, end: this.#next, left: this.#stored - this.#live };
  }

  /** Whether an entry of this run still belongs to a log. */
  isAlive(run: GroupEntryKey): boolean {
    return this.#kept.has(run.groupId) || (this.positionsOf(run.groupId)?.countOf(run) ?? 0) > 0;
  }

  /** Records that the file was replaced by one with `stored` entries. */
  moved(stored: number): void {
    this.#storedBytes = stored * this.#entryBytes;
    this.#stored = stored;
    this.#spareNothing();
    this.#walk = undefined;
  }

  /** Average size of an entry in the file. */
  get #entryBytes(): number {
    return this.#stored === 0 ? 0 : this.#storedBytes / this.#stored;
  }
}
