// A record store without a disk, on which tests and simulations run databases and durable machines.

import type { LogIndex } from "../../raft/core/types.js";
import type { Bounds } from "../../util/rows.js";
import { SortedRows } from "../../util/sorted-rows.js";
import type { RecordChange, StateRecord } from "../records.js";
import type { PinnedRecords } from "./backend.js";
import type { RecordBatches, RecordStore } from "./record-store.js";

export class MemoryRecordStore implements RecordStore {
  readonly inMemory = true;
  appliedIndex: LogIndex = 0n;
  readonly #records = new Map<string, { readonly key: string; value: string }>();
  readonly #keys = new SortedRows<{ readonly key: string; readonly value: string }>();

  get(key: string): string | undefined {
    return this.#records.get(key)?.value;
  }

  has(key: string): boolean {
    return this.#records.has(key);
  }

  count(bounds: Bounds, limit: number): number {
    return this.#keys.first(bounds, limit).length;
  }

  keyAt({ start, end }: Bounds, offset: number): string | undefined {
    return this.#keys.first({ start, end }, offset + 1)[offset]?.key;
  }

  scan(bounds: Bounds, limit: number): StateRecord[] {
    return this.#keys.first(bounds, limit).map(({ key, value }) => [key, value]);
  }

  async write(changes: Iterable<RecordChange>, appliedIndex: LogIndex): Promise<void> {
    for (const [key, value] of changes) {
      if (value === undefined) {
        if (this.#records.delete(key)) this.#keys.remove(key);
        continue;
      }
      const record = this.#records.get(key) ?? { key, value };
      if (!this.#records.has(key)) this.#keys.insert(record);
      record.value = value;
      this.#records.set(key, record);
    }
    this.appliedIndex = appliedIndex;
  }

  pin(start = ""): PinnedRecords {
    return { records: this.scan({ start, end: undefined }, Number.POSITIVE_INFINITY), release: () => {} };
  }

  async rebuild(appliedIndex: LogIndex, batches: RecordBatches): Promise<RecordStore> {
    const store = new MemoryRecordStore();
    for await (const batch of batches) await store.write(batch, appliedIndex);
    return store;
  }

  async isWorthRebuilding(): Promise<boolean> {
    return false;
  }

  async whenUnpinned(): Promise<void> {}

  async close(): Promise<void> {}
}
