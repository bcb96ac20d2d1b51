// The in-memory implementation of `Storage`.

import type { ConfState, Entry, HardState, Snapshot } from "../../../gen/eraftpb_pb.js";
import { invariant, StorageError } from "../errors.js";
import { Fifo } from "../fifo.js";
import { toConfState, toHardState, toOwnEntries, toSnapshot } from "../input/records.js";
import { toBigInt, toBytes, toUint64 } from "../input/values.js";
import {
  copyBytes,
  copyConfState,
  copySnapshot,
  endOfFit,
  newConfState,
  newHardState,
  newSnapshot,
  snapshotPosition,
} from "../messages.js";
import { type LogIndex, maxOf, type NodeId, type Term } from "../types.js";
import type { ApplyProgress, GetEntriesContext, InitialState, Storage } from "./storage.js";
import { requireAppendable, requireKeepsVote } from "./write-rules.js";

/** The embedder's state and membership at an index. */
interface State {
  readonly index: LogIndex;
  readonly confState: ConfState;
  readonly data: Uint8Array;
}

/**
 * An in-memory `Storage`, for tests and for driving a `RawNode` by hand. It implements the whole contract, including the term
 * before the first entry. raft-rs: `MemStorage`.
 */
export class MemoryStorage implements Storage {
  #hardState: HardState = newHardState(0n, 0n, 0n);
  /** The hard state as the embedder last set it. A snapshot may have raised the term since. */
  #promised: HardState = this.#hardState;
  #confState: ConfState = newConfState();
  /** The position before the first entry. */
  #boundary: { index: LogIndex; term: Term } = { index: 0n, term: 0n };
  // These two follow the boundary and the entries. They are read often, and each sum of bigints allocates.
  #firstIndex: LogIndex = 1n;
  #lastIndex: LogIndex = 0n;
  #entries = new Fifo<Entry>();
  #applied: LogIndex | undefined;
  /** The last entry that the core has read to have it applied, or 0. It is committed, even if the hard state lags. */
  #handedOut: LogIndex = 0n;
  #snapshotData: Uint8Array = new Uint8Array(0);
  /** The state when the embedder last had nothing left to apply. Under steady writes, no peer asks at such a moment. */
  #settled: State | undefined;
  /** The snapshot that the log begins with, until it is compacted further. */
  #installed: Snapshot | undefined;
  #snapshotUnavailableOnce = false;
  #logUnavailable = false;
  #pendingFetch: GetEntriesContext | undefined;

  /**
   * Creates a storage for a group bootstrapped with these members. It acts as if a snapshot at (1, 1) had been installed, so that
   * a member added later cannot mistake the log for complete and miss the initial membership.
   */
  static withConfState(confState: Partial<Pick<ConfState, "voters" | "learners">>): MemoryStorage {
    const storage = new MemoryStorage();
    storage.applySnapshot(newSnapshot(1n, 1n, toConfState(confState)));
    return storage;
  }

  initialState(): InitialState {
    return { hardState: { ...this.#hardState }, confState: copyConfState(this.#confState) };
  }

  entries(low: LogIndex, high: LogIndex, maxBytes: number, context: GetEntriesContext): readonly Entry[] {
    if (low < this.firstIndex()) throw new StorageError("compacted");
    if (high > this.lastIndex() + 1n) throw new StorageError("unavailable");
    if (this.#logUnavailable && context.canAsync) {
      this.#pendingFetch = context;
      throw new StorageError("logTemporarilyUnavailable");
    }
    if (low >= high) return [];
    const start = this.#position(toBigInt("low", low));
    const end = endOfFit(this.#entries, start, this.#position(toBigInt("high", high)), maxBytes);
    const entries = this.#entries.slice(start, end);
    if (context?.purpose === "ready") {
      if (context.applied === maxOf(this.#handedOut, this.#boundary.index))
        this.#settled = this.#stateAt(context.applied);
      this.#handedOut = entries.at(-1)?.index ?? this.#handedOut;
    }
    return entries;
  }

  term(at: LogIndex): Term {
    const index = toBigInt("index", at);
    if (index === this.#boundary.index) return this.#boundary.term;
    if (index < this.#boundary.index) throw new StorageError("compacted");
    const entry = this.#entries.at(this.#position(index));
    if (entry === undefined) throw new StorageError("unavailable");
    return entry.term;
  }

  firstIndex(): LogIndex {
    return this.#firstIndex;
  }

  lastIndex(): LogIndex {
    return this.#lastIndex;
  }

  /**
   * Returns a snapshot with the most recently set membership and body. It ends at the index of {@link setApplied}. Without one,
   * the two must follow every applied entry, and the snapshot is of the last moment at which the embedder had reported all its
   * entries as applied.
   */
  snapshot(requestIndex: LogIndex, to: NodeId, progress?: ApplyProgress): Snapshot {
    if (this.#snapshotUnavailableOnce) {
      this.#snapshotUnavailableOnce = false;
      throw new StorageError("snapshotTemporarilyUnavailable");
    }
    const state = this.#stateFor(to, progress);
    // The embedder has set a state from entries that the installed snapshot has overtaken.
    const isOvertaken = state !== undefined && state.index < this.#boundary.index;
    if (isOvertaken && this.#installed !== undefined && requestIndex <= this.#boundary.index)
      return copySnapshot(this.#installed);
    if (
      state === undefined ||
      state.index < maxOf(requestIndex, this.#boundary.index) ||
      state.index > this.lastIndex()
    ) {
      throw new StorageError("snapshotTemporarilyUnavailable");
    }
    const { index, confState, data } = state;
    return newSnapshot(index, this.term(index), copyConfState(confState), copyBytes(data));
  }

  #stateFor(to: NodeId, progress: ApplyProgress | undefined): State | undefined {
    if (this.#applied !== undefined) return this.#stateAt(this.#applied);
    if (progress === undefined) {
      const index = this.#handedOut === 0n ? this.#hardState.commit : this.#handedOut;
      return this.#stateAt(maxOf(index, this.#boundary.index));
    }
    if (progress.applied === progress.handedOut) return this.#stateAt(progress.applied);
    // A peer ignores a snapshot from before it was added.
    const { voters = [], learners = [], votersOutgoing = [] } = this.#settled?.confState ?? {};
    return [...voters, ...learners, ...votersOutgoing].includes(to) ? this.#settled : undefined;
  }

  #stateAt(index: LogIndex): State {
    return { index, confState: this.#confState, data: this.#snapshotData };
  }

  /** @throws InvariantViolation if the term decreases, or the vote changes within a term. */
  setHardState(hardState: HardState): void {
    const next = toHardState(hardState);
    requireKeepsVote(this.#promised, next);
    this.#promised = next;
    this.#hardState = next;
  }

  /** Sets the membership as of the applied index. */
  setConfState(confState: ConfState): void {
    this.#confState = toConfState(confState);
  }

  /** Sets the applied index. Later snapshots end at this index. */
  setApplied(index: LogIndex): void {
    this.#applied = toUint64("index", index);
  }

  /** Sets the body of later snapshots. */
  setSnapshotData(data: Uint8Array): void {
    this.#snapshotData = copyBytes(toBytes("data", data));
  }

  /** Moves the commit index of the hard state forward. It may precede the entries, as that of a `LightReady` may. */
  commitTo(index: LogIndex): void {
    // A LightReady without a commit index moves nothing.
    const commit = toUint64("index", index ?? 0n);
    if (commit <= this.#hardState.commit) return;
    this.#hardState = newHardState(this.#hardState.term, this.#hardState.vote, commit);
  }

  /**
   * Appends entries, replacing any existing entries from the first one's index onwards.
   * @throws InvariantViolation if they leave a gap, lower the term, or replace an entry that was handed out to be applied.
   */
  append(entries: readonly Entry[]): void {
    if (entries?.length === 0) return;
    const own = toOwnEntries(entries);
    requireAppendable(this, own, this.#handedOut);
    const [first] = own;
    if (first !== undefined && first.index <= this.lastIndex())
      this.#entries.truncate(this.#position(first.index));
    for (const entry of own) {
      this.#entries.push(entry);
      this.#lastIndex = entry.index;
    }
  }

  /**
   * Replaces the whole log with a snapshot.
   * @throws StorageError `snapshotOutOfDate` if the snapshot ends before an entry that was compacted or handed out to be applied.
   */
  applySnapshot(snapshot: Snapshot): void {
    const own = copySnapshot(toSnapshot(snapshot));
    const { index, term } = snapshotPosition(own);
    if (index < maxOf(this.#boundary.index, this.#handedOut)) throw new StorageError("snapshotOutOfDate");
    if (this.#applied !== undefined) this.#applied = index;
    this.#beginAfter(index, term);
    this.#entries = new Fifo();
    this.#lastIndex = index;
    this.#installed = own;
    this.#settled = undefined;
    this.#snapshotData = own.data;
    if (own.metadata?.confState !== undefined) this.#confState = own.metadata.confState;
    const { vote, term: ownTerm, commit } = this.#hardState;
    this.#hardState = newHardState(maxOf(ownTerm, term), ownTerm < term ? 0n : vote, maxOf(commit, index));
  }

  /**
   * Discards entries up to and including `upTo`, but keeps that entry's term. raft-rs keeps the entry itself.
   * @throws StorageError `unavailable` if the log ends before `upTo`.
   * @throws InvariantViolation if a `RawNode` applies from this storage, and the entry is not committed.
   */
  compact(upTo: LogIndex): void {
    const index = toBigInt("index", upTo);
    if (index <= this.#boundary.index) return;
    if (index > this.#lastIndex)
      throw new StorageError(
        "unavailable",
        `cannot compact up to ${index}: that drops the entry itself, and the log ends at ${this.#lastIndex}`,
      );
    const term = this.term(index);
    const committed = maxOf(maxOf(this.#handedOut, this.#applied ?? 0n), this.#hardState.commit);
    invariant(
      this.#handedOut === 0n || index <= committed,
      () =>
        `cannot compact up to ${index}: that drops the entry itself, and only entries up to ${committed} are committed`,
    );
    this.#installed = undefined;
    this.#entries.dropFirst(this.#position(index + 1n));
    this.#beginAfter(index, term);
  }

  /** Makes the next `snapshot()` call throw `snapshotTemporarilyUnavailable`. */
  triggerSnapshotUnavailable(): void {
    this.#snapshotUnavailableOnce = true;
  }

  /** While set, reads with `canAsync` throw `logTemporarilyUnavailable`. */
  triggerLogUnavailable(unavailable: boolean): void {
    this.#logUnavailable = unavailable;
  }

  /** Returns and clears the context of the last read that threw `logTemporarilyUnavailable`. */
  takeGetEntriesContext(): GetEntriesContext | undefined {
    const context = this.#pendingFetch;
    this.#pendingFetch = undefined;
    return context;
  }

  #beginAfter(index: LogIndex, term: Term): void {
    this.#boundary = { index, term };
    this.#firstIndex = index + 1n;
  }

  #position(index: LogIndex): number {
    return Number(index - this.#firstIndex);
  }
}
