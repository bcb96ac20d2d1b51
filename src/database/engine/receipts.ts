// A receipt proves that a command with an idempotency key has run, because the ledger has room only for the latest outcomes. It is
// one of the entry's writes, so only the leader decides about it, and version 0.13.0 stores it like any other record.
//
// The key of a receipt begins with the end of the period in which it expires. A lookup must thus try each open period, but the
// expired receipts are one range.

import { CALL_KEY_RETENTION_MS, isKeyOfOneCall } from "../../protocol/retry-safety.js";
import type { Bounds } from "../../util/rows.js";
import { hashOfKey } from "../ledger/fingerprint.js";
import { KEY_RETENTION_MS } from "../ledger/idempotency-keys.js";
import type { Ledger } from "../ledger/ledger.js";
import { RecordKind } from "../records.js";
import type { CountedSource } from "../state/buffered-records.js";
import { AFTER_PREFIX } from "../tables/table.js";
import type { Transaction } from "./transaction.js";

const PERIODS_PER_RETENTION = 4;
/** The end of a period is in seconds, in base 36. */
const END_DIGITS = 8;
/** Each new receipt removes this many expired ones, so the removal keeps pace with any rate of commands. */
const REMOVED_PER_RECEIPT = 2;
/** The pause after a search for expired receipts has found too few. */
const SEARCH_PAUSE_MS = 1_000;
const ALL_RECEIPTS: Bounds = { start: RecordKind.receipt, end: RecordKind.receipt + AFTER_PREFIX };

interface AppliedState {
  readonly records: CountedSource;
  readonly ledger: Pick<Ledger, "keyClockMs" | "keyClockAt">;
}

export class Receipts {
  #searchAtMs = 0;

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

  /** @param nowMs the time of the command */
  add(transaction: Transaction, key: string, nowMs: number): void {
    this.#removeSomeExpired(transaction);
    const retentionMs = retentionOf(key);
    const expiresMs = this.applied.ledger.keyClockAt(nowMs) + retentionMs;
    const recordKey = prefixOf(periodEnd(expiresMs, retentionMs)) + hashOfKey(key);
    transaction.write(recordKey, expiresMs.toString(36), undefined);
  }

  #removeSomeExpired(transaction: Transaction): void {
    const { keyClockMs } = this.applied.ledger;
    if (keyClockMs < this.#searchAtMs) return;
    let removed = 0;
    for (const [key, text] of transaction.range(this.expired, REMOVED_PER_RECEIPT)) {
      transaction.write(key, undefined, text);
      removed += 1;
      if (removed === REMOVED_PER_RECEIPT) return;
    }
    this.#searchAtMs = keyClockMs + SEARCH_PAUSE_MS;
  }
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
