// The storages of the model, each used as the manual describes.

import {
  type ConfState,
  type LogIndex,
  MemoryStorage,
  type Ready,
  type Snapshot,
  type Storage,
} from "../../../../src/raft/core/index.js";
import type { Random } from "../../../../src/testing/time/random.js";

export interface Disk {
  readonly storage: Storage;
  /** Returns a function that makes this write and all earlier ones durable. */
  store(ready: Ready): () => void;
  /** Saves the state after an entry, and the membership if the entry is a change. */
  save(index: LogIndex, state: Uint8Array, confState: ConfState | undefined): void;
  restored?(snapshot: Snapshot): void;
  compact(index: LogIndex): void;
  /** Loses some of the writes that are not durable. Returns the saved state. */
  crash?(random: Random): Snapshot;
}

function store(storage: MemoryStorage, { snapshot, entries, hardState }: Ready): void {
  if (snapshot !== undefined) storage.applySnapshot(snapshot);
  storage.append(entries);
  if (hardState !== undefined) storage.setHardState(hardState);
}

/** A `MemoryStorage` that is never told the applied index. */
export class PlainDisk implements Disk {
  readonly storage = new MemoryStorage();

  store(ready: Ready): () => void {
    store(this.storage, ready);
    return () => {};
  }

  save(_index: LogIndex, state: Uint8Array, confState: ConfState | undefined): void {
    this.storage.setSnapshotData(state);
    if (confState !== undefined) this.storage.setConfState(confState);
  }

  restored({ data }: Snapshot): void {
    this.storage.setSnapshotData(data);
  }

  compact(index: LogIndex): void {
    this.storage.compact(index);
  }
}

/** A `MemoryStorage` that a crash rebuilds from a prefix of its writes. */
export class CrashingDisk implements Disk {
  storage = new MemoryStorage();
  readonly #writes: ((storage: MemoryStorage) => void)[] = [];
  #durable = 1;

  constructor() {
    this.#write((storage) => storage.setApplied(0n));
  }

  store(ready: Ready): () => void {
    const count = this.#write((storage) => store(storage, ready));
    return () => {
      this.#durable = count;
    };
  }

  save(index: LogIndex, state: Uint8Array, confState: ConfState | undefined): void {
    this.#write((storage) => {
      storage.setApplied(index);
      storage.setSnapshotData(state);
      if (confState !== undefined) storage.setConfState(confState);
    });
  }

  compact(index: LogIndex): void {
    this.#write((storage) => storage.compact(index));
  }

  crash(random: Random): Snapshot {
    this.#durable = random.int(this.#durable, this.#writes.length + 1);
    this.#writes.length = this.#durable;
    this.storage = new MemoryStorage();
    for (const write of this.#writes) write(this.storage);
    return this.storage.snapshot(0n, 0n);
  }

  #write(write: (storage: MemoryStorage) => void): number {
    write(this.storage);
    return this.#writes.push(write);
  }
}
