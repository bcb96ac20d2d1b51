// The state on which the leader runs handlers: the applied records, overlaid with the writes of its entries in flight.
//
// These entries form a chain, in which each names the one before it. Nothing here decides what is applied. If the chain is wrong,
// its entries have no effect, and their calls run again.

import type { LogIndex, Term } from "../../../raft/core/types.js";
import type { CommandEntry } from "../../ledger/entry-format.js";
import type { RecordChange } from "../../records.js";
import { BufferedRecords, type CountedSource } from "../../state/buffered-records.js";
import type { DurableBackend } from "../../state/durable-backend.js";

export interface PendingEntry {
  readonly index: LogIndex;
  readonly id: string;
  readonly nowMs: number;
  readonly changes: readonly RecordChange[];
  /** The result of `namesOf` for its command. */
  readonly callNames: readonly string[];
}

/** Returns the names under which the ledger would recognise a repetition of the command. */
export function namesOf({ id, idempotencyKey }: CommandEntry): readonly string[] {
  const name = `s${id.session}${id.sequence}`;
  return idempotencyKey === "" ? [name] : [name, `k${idempotencyKey}`];
}

export class PendingWrites {
  records: BufferedRecords<CountedSource>;
  #entries: PendingEntry[] = [];
  readonly #callNames = new Set<string>();
  #term: Term = 0n;
  /** The applied entry on which the chain builds. */
  #root = "";
  /** The older part of the overlay, which is dropped when its last entry has been applied. */
  #older: { readonly lastIndex: LogIndex; readonly drop: () => void } | undefined;

  constructor(private readonly applied: Pick<DurableBackend, "records" | "ledger" | "appliedIndex">) {
    this.records = new BufferedRecords(applied.records);
  }

  /** The ID of the last entry whose writes the next handler sees. */
  get lastId(): string {
    return this.#entries.at(-1)?.id ?? this.#root;
  }

  get nowMs(): number {
    return this.#entries.at(-1)?.nowMs ?? this.applied.ledger.nowMs;
  }

  hasCall(names: readonly string[]): boolean {
    return names.some((name) => this.#callNames.has(name));
  }

  /** Keeps only the entries that can precede one at this position. */
  prepare(index: LogIndex, term: Term): void {
    if (term !== this.#term) this.#restart([]);
    this.#term = term;
    this.dropApplied();
    // If an index is offered again, the Raft core has refused the entries that were made for it and for later ones.
    if ((this.#entries.at(-1)?.index ?? 0n) >= index)
      this.#restart(this.#entries.filter((entry) => entry.index < index));
  }

  /** Call it when the entry's changes are in `records`. */
  add(entry: PendingEntry): void {
    this.#entries.push(entry);
    for (const name of entry.callNames) this.#callNames.add(name);
  }

  dropApplied(): void {
    const { appliedIndex, ledger } = this.applied;
    const entries = this.#entries;
    let count = 0;
    while ((entries[count]?.index ?? Number.POSITIVE_INFINITY) <= appliedIndex) count += 1;
    const isIntact = (entries[count - 1]?.id ?? this.#root) === ledger.lastWrites;
    if (!isIntact || (count > 0 && count === entries.length)) {
      this.#restart([]);
      return;
    }
    const last = entries.at(-1);
    if (last === undefined || count === 0) return;
    this.#root = ledger.lastWrites;
    for (const { callNames } of entries.splice(0, count))
      for (const name of callNames) this.#callNames.delete(name);
    if (this.#older !== undefined && this.#older.lastIndex > appliedIndex) return;
    this.#older?.drop();
    this.#older = { lastIndex: last.index, drop: this.records.closeBatch().written };
  }

  #restart(entries: readonly PendingEntry[]): void {
    this.records = new BufferedRecords(this.applied.records);
    this.#root = this.applied.ledger.lastWrites;
    this.#older = undefined;
    this.#entries = [];
    this.#callNames.clear();
    for (const entry of entries) {
      for (const [key, value] of entry.changes) this.records.set(key, value);
      this.add(entry);
    }
  }
}
