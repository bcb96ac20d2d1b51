// Stores the retained changes with the state, so that a change feed can resume after a restart or a snapshot.

import type { LogIndex } from "../../raft/core/types.js";
import type { Work } from "../../util/work.js";
import { keepOnlyRows, startsAsWrites } from "../ledger/writes-entry.js";
import { RecordKind, type StateRecord } from "../records.js";
import type { AppliedCommand, ChangeHistory } from "./change-history.js";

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

  /** Returns all records. Later commands do not affect the result, although it is encoded only as it is iterated. */
  records(appliedIndex: LogIndex): Iterable<StateRecord> {
    const range = this.#range(appliedIndex);
    const changes = this.#changesAfter(0n);
    return (function* (): Generator<StateRecord> {
      yield range;
      yield* recordsOf(changes);
    })();
  }

  /** Returns the records that changed since the last call. A deleted record has the value undefined. */
  takeChanges(appliedIndex: LogIndex): (readonly [key: string, value: string | undefined])[] {
    const lastDropped = keyOf(this.history.compactedIndex);
    const deleted = [...this.#obsolete, ...this.#keys.filter((key) => key <= lastDropped)];
    const added = [...recordsOf(this.#changesAfter(this.#storedIndex))];
    this.#keys = [...this.#keys.filter((key) => key > lastDropped), ...added.map(([key]) => key)];
    this.#obsolete = [];
    this.#storedIndex = appliedIndex;
    return [...deleted.map((key) => [key, undefined] as const), this.#range(appliedIndex), ...added];
  }

  /** Replaces the history. */
  load({ appliedIndex, compactedIndex, isCurrent, keys, changes }: DecodedHistory): void {
    [this.#keys, this.#obsolete] = isCurrent ? [keys, []] : [[], keys];
    this.#storedIndex = appliedIndex;
    this.history.reset(compactedIndex);
    for (const change of changes) this.history.append(change);
  }

  #range(appliedIndex: LogIndex): StateRecord {
    return [RANGE_KEY, `${this.history.compactedIndex} ${appliedIndex}`];
  }

  #changesAfter(index: LogIndex): AppliedCommand[] {
    const { history } = this;
    const changes: AppliedCommand[] = [];
    const first = history.next(index > history.compactedIndex ? index : history.compactedIndex);
    for (let change = first; change !== undefined; change = history.next(change.index)) changes.push(change);
    return changes;
  }
}

export interface DecodedHistory {
  readonly appliedIndex: LogIndex;
  readonly compactedIndex: LogIndex;
  /** A state from a backup may continue at another index, and consumers must then read it again. */
  readonly isCurrent: boolean;
  readonly keys: string[];
  readonly changes: readonly AppliedCommand[];
}

/** @param records are in the order of their keys */
export function* decodeHistory(appliedIndex: LogIndex, records: Iterable<StateRecord>): Work<DecodedHistory> {
  const [[, range] = [RANGE_KEY, ""], ...rest] = records;
  const [from = "", to] = range.split(" ");
  const isCurrent = to === appliedIndex.toString();
  const compactedIndex = isCurrent ? BigInt(from) : appliedIndex;
  const changes: AppliedCommand[] = [];
  for (const [, text] of isCurrent ? rest : []) {
    for (const change of decodeChanges(text)) if (change.index > compactedIndex) changes.push(change);
    yield;
  }
  return { appliedIndex, compactedIndex, isCurrent, keys: rest.map(([key]) => key), changes };
}

function* recordsOf(changes: readonly AppliedCommand[]): Generator<StateRecord> {
  let batch: AppliedCommand[] = [];
  let bytes = 0;
  for (const change of changes) {
    batch.push(change);
    bytes += HEADER_BYTES + change.data.length + change.outcome.length;
    if (bytes < RECORD_BYTES && change !== changes.at(-1)) continue;
    yield [keyOf(change.index), encodeChanges(batch, bytes)];
    batch = [];
    bytes = 0;
  }
}

/** @param lastIndex the index of the record's last change */
function keyOf(lastIndex: LogIndex): string {
  return RecordKind.changes + lastIndex.toString(16).padStart(16, "0");
}

/** No feed shows the records of a database's indexes, so they are left out. */
function encodeChanges(changes: readonly AppliedCommand[], maxSize: number): string {
  const bytes = Buffer.allocUnsafe(maxSize);
  let at = 0;
  for (const { index, now, data, outcome } of changes) {
    const dataAt = at + HEADER_BYTES;
    bytes.set(data, dataAt);
    const dataEnd = dataAt + data.length;
    const outcomeAt = startsAsWrites(data) ? keepOnlyRows(bytes, dataAt, dataEnd) : dataEnd;
    bytes.set(outcome, outcomeAt);
    bytes.writeBigUInt64BE(index, at);
    bytes.writeDoubleBE(now, at + NOW_AT);
    bytes.writeUInt32BE(outcomeAt - dataAt, at + DATA_LENGTH_AT);
    bytes.writeUInt32BE(outcome.length, at + OUTCOME_LENGTH_AT);
    at = outcomeAt + outcome.length;
  }
  return bytes.toString("base64", 0, at);
}

function* decodeChanges(text: string): Generator<AppliedCommand> {
  const bytes = Buffer.from(text, "base64");
  for (let at = 0; at < bytes.length;) {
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
