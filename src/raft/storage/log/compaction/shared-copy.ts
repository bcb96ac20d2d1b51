// Copies the data of all groups except group 0 into another file. An entry's key never changes, so copied entries need no second
// check, whatever is written meanwhile. Records do change, so they are copied last.

import { damagedRecord } from "../../storage-fault.js";
import type { LogEnvironment } from "../environment.js";
import type { StoredItem } from "../group-store.js";
import { FIRST_RECORD, groupEntryKey, groupKeyName, readGroupKey } from "../records/group-keys.js";
import { entryKeyName } from "../records/keys.js";
import { entryRecordProblem, groupChecksum } from "../records/record-codec.js";
import type { SharedLog } from "../shared-log.js";

/** Items copied per slice. */
const SLICE_ITEMS = 512;
const SLICE_BYTES = 1024 ** 2;
/** Appended to a key to get the smallest key after it. No real key ends with this byte. */
const AFTER = Buffer.from([0]);

export class SharedCopy {
  /** The sequence number of the first entry that has not been checked. */
  #next = 0;
  #stored = 0;

  constructor(
    private readonly from: LogEnvironment,
    private readonly to: LogEnvironment,
    private readonly log: SharedLog,
  ) {}

  /** Number of entries copied so far. */
  get stored(): number {
    return this.#stored;
  }

  /** An upper bound on the number of entries left to check. */
  get missing(): number {
    return this.log.nextSequence - this.#next;
  }

  /**
   * Copies the next entries that still belong to a log. Returns false if there were none left.
   * @throws StorageFault `checksum`
   */
  async copyEntries(): Promise<boolean> {
    const items = this.from.groupStore?.readItems(
      groupEntryKey(this.#next, 0n, 0n),
      SLICE_ITEMS,
      SLICE_BYTES,
    );
    if (items === undefined || items.length === 0) return false;
    const live = items.filter((item) => this.#isAlive(item));
    await this.to.writeItems(live);
    this.#stored += live.length;
    const last = readGroupKey(items.at(-1)?.key ?? FIRST_RECORD);
    if (last?.kind === "entry") this.#next = last.sequence + 1;
    return true;
  }

  /** Skips deleted entries, which may include all of the newest ones. No writes may run concurrently. */
  skipDeleted(): void {
    const [next] = this.from.groupStore?.readItems(groupEntryKey(this.#next, 0n, 0n), 1, 1) ?? [];
    const entry = next && readGroupKey(next.key);
    this.#next = entry?.kind === "entry" ? entry.sequence : this.log.nextSequence;
  }

  /** Copies the records of all groups. No writes may run concurrently. */
  async copyRecords(): Promise<void> {
    let start = FIRST_RECORD;
    for (;;) {
      const items = this.from.groupStore?.readItems(start, SLICE_ITEMS, SLICE_BYTES) ?? [];
      const records = items.filter(({ key }) => readGroupKey(key)?.kind === "record");
      await this.to.writeItems(records);
      const last = records.at(-1);
      if (last === undefined || records.length < items.length) return;
      start = Buffer.concat([last.key, AFTER]);
    }
  }

  #isAlive({ key, value }: StoredItem): boolean {
    const entry = readGroupKey(key);
    if (entry?.kind !== "entry") return false;
    const { groupId, index } = entry;
    if (!this.log.isAlive(entry)) return false;
    // The entries of a group that failed to load are kept unchanged.
    if (this.log.positionOf(groupId, index) === undefined) return true;
    if (entryRecordProblem(index, value, groupChecksum(groupId)) === undefined) return true;
    throw damagedRecord(this.from.file, groupKeyName(groupId, entryKeyName(index)));
  }
}
