// Stores the retained changes with the state, so that a change feed can resume after a restart or a snapshot.

import type { LogIndex } from "../core/types.js";
import type { AppliedCommand, ChangeHistory } from "./change-history.js";
import { RecordKind, type StateRecord } from "./records.js";

/** A stored change is its index, its time and the lengths of its data and outcome, followed by those. */
const NOW_AT = 8;
const DATA_LENGTH_AT = 16;
const OUTCOME_LENGTH_AT = 20;
const HEADER_BYTES = 24;
/** A record ends with the change that takes it beyond this size. */
const RECORD_BYTES = 64 * 1024;

/** This record has the range of indexes that the others cover, and sorts before them. */
const RANGE_KEY = RecordKind.changes;

export class StoredHistory {
  /** The keys of the records that have been handed out or loaded, oldest first. */
  #keys: string[] = [];
  /** The index up to which those records contain the changes. */
  #storedIndex: LogIndex = 0n;
  /** Loaded records that do not belong to the state. */
  #obsolete: string[] = [];

  constructor(private readonly history: ChangeHistory) {}

  /** Returns all records. */
  records(appliedIndex: LogIndex): StateRecord[] {
    return [this.#range(appliedIndex), ...this.#encodeAfter(0n)];
  }

  /** Returns the records that changed since the last call. A deleted record has the value undefined. */
  takeChanges(appliedIndex: LogIndex): (readonly [key: string, value: string | undefined])[] {
    const lastDropped = keyOf(this.history.compactedIndex);
    const deleted = [...this.#obsolete, ...this.#keys.filter((key) => key <= lastDropped)];
    const added = [...this.#encodeAfter(this.#storedIndex)];
    this.#keys = [...this.#keys.filter((key) => key > lastDropped), ...added.map(([key]) => key)];
    this.#obsolete = [];
    this.#storedIndex = appliedIndex;
    return [...deleted.map((key) => [key, undefined] as const), this.#range(appliedIndex), ...added];
  }

  /** Replaces the history with stored records, which are in the order of their keys. */
  load(appliedIndex: LogIndex, records: readonly StateRecord[]): void {
    const [[, range] = [RANGE_KEY, ""], ...rest] = records;
    const [from = "", to] = range.split(" ");
    // A state from a backup may continue at another index, and consumers must then read it again.
    const isCurrent = to === appliedIndex.toString();
    const compactedIndex = isCurrent ? BigInt(from) : appliedIndex;
    const keys = rest.map(([key]) => key);
    [this.#keys, this.#obsolete] = isCurrent ? [keys, []] : [[], keys];
    this.#storedIndex = appliedIndex;
    this.history.reset(compactedIndex);
    for (const [, text] of isCurrent ? rest : []) {
      for (const change of decodeChanges(text))
        if (change.index > compactedIndex) this.history.append(change);
    }
  }

  #range(appliedIndex: LogIndex): StateRecord {
    return [RANGE_KEY, `${this.history.compactedIndex} ${appliedIndex}`];
  }

  *#encodeAfter(index: LogIndex): Generator<StateRecord> {
    const { history } = this;
    let batch: AppliedCommand[] = [];
    let bytes = 0;
    let change = history.next(index > history.compactedIndex ? index : history.compactedIndex);
    while (change !== undefined) {
      const next = history.next(change.index);
      batch.push(change);
      bytes += HEADER_BYTES + change.data.length + change.outcome.length;
      if (bytes >= RECORD_BYTES || next === undefined) {
        yield [keyOf(change.index), encodeChanges(batch, bytes)];
        batch = [];
        bytes = 0;
      }
      change = next;
    }
  }
}

/** @param lastIndex the index of the record's last change */
function keyOf(lastIndex: LogIndex): string {
  return RecordKind.changes + lastIndex.toString(16).padStart(16, "0");
}

function encodeChanges(changes: readonly AppliedCommand[], size: number): string {
  const bytes = Buffer.allocUnsafe(size);
  let at = 0;
  for (const { index, now, data, outcome } of changes) {
    bytes.writeBigUInt64BE(index, at);
    bytes.writeDoubleBE(now, at + NOW_AT);
    bytes.writeUInt32BE(data.length, at + DATA_LENGTH_AT);
    bytes.writeUInt32BE(outcome.length, at + OUTCOME_LENGTH_AT);
    bytes.set(data, at + HEADER_BYTES);
    bytes.set(outcome, at + HEADER_BYTES + data.length);
    at += HEADER_BYTES + data.length + outcome.length;
  }
  return bytes.toString("base64");
}

function* decodeChanges(text: string): Generator<AppliedCommand> {
  const bytes = Buffer.from(text, "base64");
  for (let at = 0; at < bytes.length; ) {
    const outcomeAt = at + HEADER_BYTES + bytes.readUInt32BE(at + DATA_LENGTH_AT);
    const end = outcomeAt + bytes.readUInt32BE(at + OUTCOME_LENGTH_AT);
    yield {
      index: bytes.readBigUInt64BE(at),
      now: bytes.readDoubleBE(at + NOW_AT),
      data: bytes.subarray(at + HEADER_BYTES, outcomeAt),
      outcome: bytes.subarray(outcomeAt, end),
    };
    at = end;
  }
}
