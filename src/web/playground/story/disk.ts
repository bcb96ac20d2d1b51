// The storage of one machine in a story. Each machine has two: one that its core reads, and one with what would survive a power
// cut.

import {
  type ConfState,
  type LogIndex,
  MemoryStorage,
  NO_LIMIT,
  newSnapshot,
  type Ready,
} from "../../../raft/core/index.js";

export class Disk {
  private constructor(
    readonly storage: MemoryStorage,
    /** The last index that the state machine has applied. */
    public applied: LogIndex,
  ) {}

  /** Creates a disk with these members. Without members, it is the disk of a node that waits to be added. */
  static of(members: Partial<Pick<ConfState, "voters" | "learners">>): Disk {
    if (members.voters === undefined) return new Disk(new MemoryStorage(), 0n);
    return new Disk(MemoryStorage.withConfState(members), 1n);
  }

  write({ snapshot, entries, hardState }: Ready): void {
    if (snapshot !== undefined) {
      this.storage.applySnapshot(snapshot);
      this.apply(snapshot.metadata?.index ?? 0n, undefined);
    }
    this.storage.append(entries);
    if (hardState !== undefined) this.storage.setHardState(hardState);
  }

  /** Records the applied index, and the membership if it changed. */
  apply(index: LogIndex, confState: ConfState | undefined): void {
    this.applied = index;
    this.storage.setApplied(index);
    if (confState !== undefined) this.storage.setConfState(confState);
  }

  copy(): Disk {
    const { storage, applied } = this;
    const { hardState, confState } = storage.initialState();
    const first = storage.firstIndex();
    const last = storage.lastIndex();
    const copy = new MemoryStorage();
    if (first > 1n) copy.applySnapshot(newSnapshot(first - 1n, storage.term(first - 1n), confState));
    copy.append(storage.entries(first, last + 1n, NO_LIMIT, { canAsync: false, purpose: "other" }));
    copy.setHardState(hardState);
    copy.setConfState(confState);
    copy.setApplied(applied);
    return new Disk(copy, applied);
  }
}
