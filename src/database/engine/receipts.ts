// A receipt proves that a command with an idempotency key has run, because the ledger has room only for the latest outcomes.
//
// The key of a receipt begins with the end of the period in which it expires. A lookup must thus try each open period, but the
// expired receipts are one range. A hash follows, so a single receipt would cost a page of the file. Each replica therefore writes
// one only when the ledger drops its outcome, and then also writes those of the ledger's other keys that belong beside it.

import { isKeyOfOneCall } from "../../protocol/retry-safety.js";
import { CALL_KEY_RETENTION_MS, KEY_RETENTION_MS } from "../../raft/runtime/receipts/key-rules.js";
import type { Bounds } from "../../util/rows.js";
import { hasFeature } from "../formats.js";
import { hashOfKey } from "../ledger/fingerprint.js";
import type { KeyedOutcome } from "../ledger/idempotency-keys.js";
import type { Ledger } from "../ledger/ledger.js";
import { type RecordChange, RecordKind, type StateRecord } from "../records.js";
import type { CountedSource } from "../state/buffered-records.js";
import { AFTER_PREFIX, type RecordAccess } from "../tables/table.js";
import type { Transaction } from "./transaction.js";

const PERIODS_PER_RETENTION = 4;
/** The end of a period is in seconds, in base 36. */
const END_DIGITS = 8;
/** Each new receipt removes this many expired ones, so the removal keeps pace with any rate of commands. */
const REMOVED_PER_RECEIPT = 2;
const ALL_RECEIPTS: Bounds = { start: RecordKind.receipt, end: RecordKind.receipt + AFTER_PREFIX };

interface AppliedState {
  readonly records: CountedSource;
  readonly access: Pick<RecordAccess, "range">;
  readonly ledger: Pick<Ledger, "format" | "keyClockMs" | "keyClockAt">;
}

export class Receipts {
  constructor(private readonly applied: AppliedState) {}

  /** The receipts whose period has ended. */
  get expired(): { readonly start: string; readonly end: string } {
    return { start: RecordKind.receipt, end: prefixOf(this.applied.ledger.keyClockMs) };
  }

  get hasExpired(): boolean {
    return this.applied.records.count(this.expired, 1) > 0;
  }

  count(limit: number): number {
    return this.applied.records.count(ALL_RECEIPTS, limit);
  }

  /** Whether the applied state has a valid receipt for the key. */
  has(key: string): boolean {
    const { records, ledger } = this.applied;
    const { keyClockMs } = ledger;
    const retentionMs = retentionOf(key);
    const hash = hashOfKey(key);
    for (let period = 0; period <= PERIODS_PER_RETENTION; period += 1) {
      const endMs = periodEnd(keyClockMs + (period * retentionMs) / PERIODS_PER_RETENTION, retentionMs);
      const text = records.get(prefixOf(endMs) + hash);
      if (text !== undefined && Number.parseInt(text, 36) >= keyClockMs) return true;
    }
    return false;
  }

  /**
   * Before the format with `lateReceipts`, the leader adds the receipt to the writes of the command. Returns whether it has.
   * @param nowMs the time of the command
   */
  addTo(transaction: Transaction, key: string, nowMs: number): boolean {
    const { ledger } = this.applied;
    if (hasFeature(ledger.format, "lateReceipts")) return false;
    for (const [expired, text] of this.#dueForRemoval(transaction, 1))
      transaction.write(expired, undefined, text);
    transaction.write(...receiptOf({ key, timeMs: ledger.keyClockAt(nowMs) }), undefined);
    return true;
  }

  /** Returns the writes that are due when the ledger drops an outcome. They depend only on the applied state. */
  changesFor(dropped: KeyedOutcome, neighbours: readonly KeyedOutcome[]): RecordChange[] {
    const { access, records, ledger } = this.applied;
    const isValid = ({ key, timeMs }: KeyedOutcome): boolean =>
      timeMs + retentionOf(key) >= ledger.keyClockMs;
    if (!isValid(dropped) || records.has(receiptOf(dropped)[0])) return [];
    const added = neighbours.filter(isValid).map(receiptOf);
    const removed = this.#dueForRemoval(access, added.length);
    return [...added, ...removed.map(([key]): RecordChange => [key, undefined])];
  }

  #dueForRemoval(source: AppliedState["access"], added: number): StateRecord[] {
    const limit = REMOVED_PER_RECEIPT * added;
    return Iterator.from(source.range(this.expired, limit)).take(limit).toArray();
  }
}

function receiptOf({ key, timeMs }: Pick<KeyedOutcome, "key" | "timeMs">): StateRecord {
  const retentionMs = retentionOf(key);
  const expiresMs = timeMs + retentionMs;
  return [prefixOf(periodEnd(expiresMs, retentionMs)) + hashOfKey(key), expiresMs.toString(36)];
}

function retentionOf(key: string): number {
  return isKeyOfOneCall(key) ? CALL_KEY_RETENTION_MS : KEY_RETENTION_MS;
}

function periodEnd(timeMs: number, retentionMs: number): number {
  const periodMs = retentionMs / PERIODS_PER_RETENTION;
  return Math.ceil(timeMs / periodMs) * periodMs;
}

function prefixOf(timeMs: number): string {
  const seconds = Math.floor(timeMs / 1_000);
  return RecordKind.receipt + seconds.toString(36).padStart(END_DIGITS, "0");
}
