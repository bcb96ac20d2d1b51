// Copies the data of all groups except group 0 into another file. A run never changes, so copied runs need no second
// check, whatever is written meanwhile. Records do change, so they are copied last.

import { LogDatabase } from "../../../../gen/records/raft_pb.js";
import { damagedRecord } from "../../storage-fault.js";
import type { LogEnvironment } from "../environment.js";
import {
  FIRST_RECORD,
  type GroupEntryKey,
  groupEntryKey,
  groupKeyName,
  readGroupKey,
} from "../records/group-keys.js";
import { runKeyName } from "../records/keys.js";
import { groupChecksum } from "../records/record-codec.js";
import { runProblem } from "../records/run-codec.js";
import type { SharedLog } from "../shared-log.js";
import type { StoredItem } from "../write-set.js";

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
   * Copies the next runs that still have an entry of a log. Returns false if there were none left.
   * @throws StorageFault `checksum`
   */
  async copyEntries(): Promise<boolean> {
    const items = this.from.groupStore?.readItems(
      groupEntryKey(this.#next, 0n, 0n),
      SLICE_ITEMS,
      SLICE_BYTES,
    );
    if (items === undefined || items.length === 0) return false;
    const live: StoredItem[] = [];
    for (const item of items) {
      const run = readGroupKey(item.key);
      if (run?.kind !== "entry") continue;
      this.#next = run.sequence + 1;
      if (!this.log.isAlive(run)) continue;
      this.#verify(run, item.value);
      live.push(item);
      this.#stored += run.count;
    }
    await this.#write(live);
    return true;
  }

  /** Skips deleted entries, which may include all of the newest ones. No writes may run concurrently. */
  skipDeleted(): void {
    const [next] = this.from.groupStore?.readItems(groupEntryKey(this.#next, 0n, 0n), 1, 1) ?? [];
    const entry = next && readGroupKey(next.key);
    this.#next = entry?.kind === "entry" ? entry.sequence - entry.count + 1 : this.log.nextSequence;
  }

  /** Copies the records of all groups. No writes may run concurrently. */
  async copyRecords(): Promise<void> {
    let start = FIRST_RECORD;
    for (;;) {
      const items = this.from.groupStore?.readItems(start, SLICE_ITEMS, SLICE_BYTES) ?? [];
      const records = items.filter(({ key }) => readGroupKey(key)?.kind === "record");
      await this.#write(records);
      const last = records.at(-1);
      if (last === undefined || records.length < items.length) return;
      start = Buffer.concat([last.key, AFTER]);
    }
  }

  #write(items: readonly StoredItem[]): Promise<void> {
    return this.to.writeItems(items.map(({ key, value }) => ({ database: LogDatabase.GROUPS, key, value })));
  }

  #verify(run: GroupEntryKey, record: Buffer): void {
    const { groupId } = run;
    // The entries of a group that failed to load are kept unchanged.
    if (this.log.positionsOf(groupId) === undefined) return;
    if (runProblem(run, record, groupChecksum(groupId)) === undefined) return;
    throw damagedRecord(this.from.file, groupKeyName(groupId, runKeyName(run)));
  }
}
