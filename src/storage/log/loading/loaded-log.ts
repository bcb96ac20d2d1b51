// What is read of a group's log when its file is opened, and what must hold for every log: its records are as they were
// written, and its entries follow on one another.

import type { GroupId, LogIndex, Term } from "../../../core/types.js";
import type { HardState, Snapshot } from "../../../gen/eraftpb_pb.js";
import type { MembershipRecord } from "../../../gen/records_pb.js";
import { damagedRecord, inconsistentRecord, missingEntry, type StorageFault } from "../../storage-fault.js";
import type { Garbage } from "../garbage.js";
import { groupKeyName } from "../records/group-keys.js";
import { entryKeyName, type GroupRecordKey, type RecordKey } from "../records/keys.js";
import { entryRecordTerm, groupChecksum, unsealRecord } from "../records/record-codec.js";
import type { LogExtent, LogPosition } from "../records/record-values.js";
import { TermRuns } from "../term-runs.js";

export interface LoadedLog {
  readonly extent: LogExtent;
  readonly terms: TermRuns;
  readonly hardState: HardState;
  readonly membership: MembershipRecord;
  /** The snapshot that the log was last replaced by. */
  readonly snapshot: Snapshot | undefined;
  /** Entries outside of the log that a crash has left behind; of group 0 only. */
  readonly garbage: Garbage | undefined;
}

/** The single records of a group, as they are in the file. */
export class SealedRecords {
  constructor(
    private readonly file: string,
    private readonly groupId: GroupId,
    private readonly records: ReadonlyMap<string, Buffer>,
  ) {}

  has(key: RecordKey | GroupRecordKey): boolean {
    return this.records.has(key);
  }

  /** What a record says. @throws StorageFault when it is missing, damaged, or cannot be decoded */
  read<T>(key: RecordKey | GroupRecordKey, decode: (payload: Uint8Array) => T): T {
    const record = this.records.get(key);
    if (record === undefined) throw this.fault(key, "the record is missing");
    const payload = unsealRecord(key, record, groupChecksum(this.groupId));
    if (payload === undefined) throw damagedRecord(this.file, groupKeyName(this.groupId, key));
    try {
      return decode(new Uint8Array(payload));
    } catch {
      throw this.fault(key, "the record cannot be decoded");
    }
  }

  /** @throws StorageFault when there is a record that is none of this program */
  requireOnly(known: ReadonlySet<string>): void {
    for (const key of this.records.keys()) {
      if (known.has(key)) continue;
      const name = JSON.stringify(groupKeyName(this.groupId, key));
      throw inconsistentRecord(this.file, name, "the key is unknown to this program");
    }
  }

  /** What an intact record, or its absence, contradicts. */
  fault(key: string, problem: string): StorageFault {
    return inconsistentRecord(this.file, groupKeyName(this.groupId, key), problem);
  }
}

/** The entries of a log as they are found, one after the other. */
export class EntryChain {
  readonly terms = new TermRuns();
  readonly #boundary: LogPosition;
  #next: LogIndex;
  /** The first entry that is not as it must be. */
  #fault: { readonly index: LogIndex; readonly error: StorageFault } | undefined;

  constructor(
    private readonly file: string,
    private readonly groupId: GroupId,
    boundary: LogPosition,
  ) {
    this.#boundary = boundary;
    this.#next = boundary.index + 1n;
  }

  /** The index that must come next. */
  get next(): LogIndex {
    return this.#next;
  }

  /** Takes the next entry, whose record is intact or not. */
  append(record: Buffer, isIntact: boolean): void {
    const before: Term = this.terms.last ?? this.#boundary.term;
    const term = isIntact ? entryRecordTerm(record) : before;
    const name = this.#nameOf(this.#next);
    if (!isIntact) this.#recordFault(damagedRecord(this.file, name));
    else if (term < before) {
      const problem = `its term ${term} is lower than the term ${before} before it`;
      this.#recordFault(inconsistentRecord(this.file, name, problem));
    }
    this.terms.append(this.#next, term);
    this.#next += 1n;
  }

  /** Everything from `index` on was replaced. */
  truncateFrom(index: LogIndex): void {
    this.terms.truncateFrom(index);
    this.#next = index;
    if (this.#fault !== undefined && this.#fault.index >= index) this.#fault = undefined;
  }

  /** @throws StorageFault naming the first entry that is missing up to `last`, or is not as it must be */
  requireComplete(last: LogIndex): void {
    if (this.#fault !== undefined) throw this.#fault.error;
    if (this.#next <= last) throw missingEntry(this.file, this.#nameOf(this.#next));
  }

  #recordFault(error: StorageFault): void {
    this.#fault ??= { index: this.#next, error };
  }

  #nameOf(index: LogIndex): string {
    return groupKeyName(this.groupId, entryKeyName(index));
  }
}
