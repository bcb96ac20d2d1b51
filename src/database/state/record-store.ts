// The ordered store under a database or a durable machine. It is an LMDB file in production, and memory in tests and simulations.

import type { LogIndex } from "../../raft/core/types.js";
import type { StateOwner } from "../../raft/runtime/ports/machine-hooks.js";
import type { Bounds } from "../../util/rows.js";
import type { RecordChange, StateRecord } from "../records.js";
import type { PinnedRecords } from "./backend.js";

export const MACHINE_FILE = "machine.mdb";

export type RecordBatches = AsyncIterable<readonly StateRecord[]>;

/** Reads may happen at any time. Calls of `write`, `pin` and `rebuild` never overlap. */
export interface RecordStore {
  readonly inMemory: boolean;
  /** The index that was given with the last write. */
  readonly appliedIndex: LogIndex;
  /** Stored with every write, and kept by `rebuild`. */
  owner?: StateOwner | undefined;
  /** Absent if the store has no file. */
  readonly fileBytes?: number;
  /** @internal Set if a failed rebuild has left the store unable to write. */
  readonly fault?: Error | undefined;
  get(key: string): string | undefined;
  has(key: string): boolean;
  /** Returns up to `limit` records from the start of the bounds. It may return fewer, but none only if the bounds are empty. */
  scan(bounds: Bounds, limit: number): StateRecord[];
  /** Counts the records within the bounds without reading their values. It stops at `limit`, an integer or infinity. */
  count(bounds: Bounds, limit: number): number;
  /** Returns the key that follows the lowest `offset` keys within the bounds. */
  keyAt(bounds: Bounds, offset: number): string | undefined;
  /** Stores the changes and the index atomically. */
  write(changes: Iterable<RecordChange>, appliedIndex: LogIndex): Promise<void>;
  /** @param start the lowest key. Default: all records. */
  pin(start?: string): PinnedRecords;
  /** Returns a store with these records, which atomically takes this one's place on disk. This one stays readable until closed. */
  rebuild(appliedIndex: LogIndex, batches: RecordBatches): Promise<RecordStore>;
  /** Whether a rebuild would return a worthwhile amount of space, and the disk has the capacity for it. */
  isWorthRebuilding(): Promise<boolean>;
  /** Resolves when no pin is in use. */
  whenUnpinned(): Promise<void>;
  close(): Promise<void>;
}

export interface RecordSource extends Pick<RecordStore, "get"> {
  /** See `RecordStore.scan`. Other readers may get the same page. */
  scan(bounds: Bounds, limit: number): readonly StateRecord[];
}
