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
  readonly #values = new Map<string, string>();
  readonly #keys = new SortedRows<{ readonly key: string }>();

  get(key: string): string | undefined {
    return this.#values.get(key);
  }

  has(key: string): boolean {
    return this.#values.has(key);
  }

  count(bounds: Bounds, limit: number): number {
    return this.#keys.first(bounds, limit).length;
  }

  keyAt({ start, end }: Bounds, offset: number): string | undefined {
    return this.#keys.first({ start, end }, offset + 1)[offset]?.key;
  }

  scan(bounds: Bounds, limit: number): StateRecord[] {
    return this.#keys.first(bounds, limit).map(({ key }) => [key, this.#values.get(key) ?? ""]);
  }

  async write(changes: Iterable<RecordChange>, appliedIndex: LogIndex): Promise<void> {
    for (const [key, value] of changes) {
      if (value === undefined) {
        if (this.#values.delete(key)) this.#keys.remove(key);
        continue;
      }
      if (!this.#values.has(key)) this.#keys.insert({ key });
      this.#values.set(key, value);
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
