// The log as raft sees it: the storage's entries followed by the unstable tail. It tracks three positions: applied ≤ committed ≤
// last, and persisted, the last index on this node's own disk.

import { type Entry, EntryType, type Snapshot } from "../../../gen/eraftpb_pb.js";
import { CommitBeyondLog, InvariantViolation, invariant, StorageError } from "../errors.js";
import { wrongType } from "../input/values.js";
import { frozenEntry, limitSize, snapshotPosition } from "../messages.js";
import { type LogIndex, maxOf, minOf, NO_LIMIT, type NodeId, type Term } from "../types.js";
import type { GetEntriesContext, Storage } from "./storage.js";
import { Unstable } from "./unstable.js";

/** A position that identifies the whole log up to it (paper §5.3, log matching). */
export interface EntryId {
  readonly index: LogIndex;
  readonly term: Term;
}

export class RaftLog {
  readonly unstable: Unstable;
  /** The highest index known to be stored on a quorum. Never decreases. */
  committed: LogIndex;
  /** The last index on this node's disk. Decreases when a suffix of the log is replaced. */
  persisted: LogIndex;
  /**
   * The last index that the state machine has applied. It can exceed `committed` only just after a restart, and can decrease only
   * then.
   */
  applied: LogIndex;
  /** The last index that the embedder has been given to apply, as an entry or in a snapshot. */
  handedOut: LogIndex;
  /** The index of the last snapshot that has replaced the log since the start, or 0. */
  restored: LogIndex = 0n;
  /** How many entries may be applied beyond `persisted`. Always 0 except on a leader. */
  maxApplyUnpersistedLogLimit = 0;

  constructor(
    readonly storage: Storage,
    applied: LogIndex,
  ) {
    const firstIndex = storage.firstIndex();
    const lastIndex = storage.lastIndex();
    if (typeof firstIndex !== "bigint") throw wrongType("storage.firstIndex()", "a bigint", firstIndex);
    if (typeof lastIndex !== "bigint") throw wrongType("storage.lastIndex()", "a bigint", lastIndex);
    this.committed = firstIndex - 1n;
    this.applied = maxOf(firstIndex - 1n, applied);
    this.handedOut = this.applied;
    this.persisted = lastIndex;
    this.unstable = new Unstable(lastIndex + 1n);
  }

  firstIndex(): LogIndex {
    return this.unstable.maybeFirstIndex() ?? this.storage.firstIndex();
  }

  lastIndex(): LogIndex {
    return this.unstable.maybeLastIndex() ?? this.storage.lastIndex();
  }

  /** Whether the log has been reset to a snapshot that the state machine has not applied yet. */
  get isRestoring(): boolean {
    return this.applied + 1n < this.firstIndex();
  }

  lastTerm(): Term {
    return this.term(this.lastIndex());
  }

  /**
   * Returns the term at `index`. Where raft-rs returns 0 for an unknown term, this method throws.
   * @throws StorageError `compacted` or `unavailable`.
   */
  term(index: LogIndex): Term {
    const known = this.unstable.maybeTerm(index);
    if (known !== undefined) return known;
    if (this.#isCompacted(index)) throw new StorageError("compacted");
    if (index > this.lastIndex()) throw new StorageError("unavailable");
    return this.storage.term(index);
  }

  /** Like {@link term}, but returns undefined for an index outside the log. */
  maybeTerm(index: LogIndex): Term | undefined {
    const known = this.unstable.maybeTerm(index);
    if (known !== undefined) return known;
    if (this.#isCompacted(index) || index > this.lastIndex()) return undefined;
    return this.storage.term(index);
  }

  /** Whether even the term at `index` is gone. The first comparison spares most calls a bigint's allocation. */
  #isCompacted(index: LogIndex): boolean {
    const firstIndex = this.firstIndex();
    return index < firstIndex && index + 1n < firstIndex;
  }

  /** Whether the log contains this entry and therefore, by log matching, the sender's whole log up to it. */
  matchTerm(index: LogIndex, term: Term): boolean {
    return this.maybeTerm(index) === term;
  }

  /** Whether a log with this last index and term is at least as up to date as ours (paper §5.4.1). */
  isUpToDate(lastIndex: LogIndex, lastTerm: Term): boolean {
    const ownTerm = this.lastTerm();
    return lastTerm > ownTerm || (lastTerm === ownTerm && lastIndex >= this.lastIndex());
  }

  /**
   * Appends a leader's entries if the entry before them matches. Entries are replaced only from the first conflict onwards,
   * because a late duplicate of an old append must not truncate later entries.
   * @returns the last index that is now known to match the leader's log, or undefined on a mismatch.
   */
  maybeAppend(previous: EntryId, leaderCommit: LogIndex, entries: readonly Entry[]): LogIndex | undefined {
    if (!this.matchTerm(previous.index, previous.term)) return undefined;
    const lastNew = previous.index + BigInt(entries.length);
    const conflict = this.findConflict(entries);
    if (conflict !== undefined) {
      const known = Number(conflict - previous.index - 1n);
      this.append(known === 0 ? entries : entries.slice(known));
      this.persisted = minOf(this.persisted, conflict - 1n);
    }
    this.commitTo(minOf(leaderCommit, lastNew));
    return lastNew;
  }

  /** Appends entries that extend the log or replace its uncommitted suffix. @returns the new last index. */
  append(entries: readonly Entry[]): LogIndex {
    const first = entries[0];
    if (first === undefined) return this.lastIndex();
    invariant(
      first.index > this.committed,
      () => `append at ${first.index} would replace committed entries (committed ${this.committed})`,
    );
    this.unstable.truncateAndAppend(entries.map(frozenEntry));
    return this.lastIndex();
  }

  /** Returns the index of the first given entry that the log lacks or conflicts with, or undefined if all of them match. */
  findConflict(entries: readonly Entry[]): LogIndex | undefined {
    for (const entry of entries) if (!this.matchTerm(entry.index, entry.term)) return entry.index;
    return undefined;
  }

  /**
   * Finds the largest index up to `index` whose term is at most `term`. The two logs may agree up to there, so a leader and a
   * follower that both jump to it need one probe per term instead of one per entry (raft-rs: `find_conflict_by_term`). Terms
   * never decrease along a log, so this uses an exponential search backwards, then a binary search. The cost depends on the
   * distance, not on the size of the log. The returned term is undefined if the index is outside the retained log.
   */
  findConflictByTerm(index: LogIndex, term: Term): { index: LogIndex; term: Term | undefined } {
    const lastIndex = this.lastIndex();
    if (index > lastIndex) return { index, term: undefined };
    const lowest = this.firstIndex() - 1n;
    if (index < lowest) return { index, term: undefined };
    // Never true at index 0, whose term is 0.
    if (this.term(lowest) > term) return { index: lowest - 1n, term: undefined };
    let low = index;
    let high = index;
    for (let stride = 1n; this.term(low) > term; stride *= 2n) {
      high = low;
      low = maxOf(low - stride, lowest);
    }
    while (low < high) {
      const middle = (low + high + 1n) / 2n;
      if (this.term(middle) <= term) low = middle;
      else high = middle - 1n;
    }
    return { index: low, term: this.term(low) };
  }

  /** Moves the commit index forward; an index that is already covered is ignored. */
  commitTo(index: LogIndex): void {
    if (index <= this.committed) return;
    if (index > this.lastIndex()) throw new CommitBeyondLog(index, this.lastIndex());
    this.committed = index;
  }

  /** Commits `index` if its entry has this `term`. A leader counts replicas only for entries of its own term (paper §5.4.2). */
  maybeCommit(index: LogIndex, term: Term): boolean {
    if (index <= this.committed || !this.matchTerm(index, term)) return false;
    this.commitTo(index);
    return true;
  }

  /**
   * Records that the disk holds the log up to `index`. Ignored unless the entry is still the one that was written: the suffix may
   * have been replaced since, even by the same number of entries (raft-rs: `maybe_persist`).
   */
  maybePersist(index: LogIndex, term: Term): boolean {
    const { snapshot, offset } = this.unstable;
    const firstUnwritten = snapshot === undefined ? offset : snapshotPosition(snapshot).index;
    if (index <= this.persisted || index >= firstUnwritten) return false;
    // A snapshot handed to the storage in the meantime may have removed the entries.
    if (index > this.storage.lastIndex()) return false;
    // If the entry has been compacted since, it was applied, so it is durable and was never replaced.
    if (index + 1n >= this.storage.firstIndex() && this.storage.term(index) !== term) return false;
    this.persisted = index;
    return true;
  }

  /** Records that the disk holds the snapshot that ends at `index`. */
  maybePersistSnapshot(index: LogIndex): boolean {
    if (index <= this.persisted) return false;
    invariant(
      index <= this.committed,
      () => `persisted snapshot ${index} is beyond committed ${this.committed}`,
    );
    invariant(index < this.unstable.offset, () => `persisted snapshot ${index} is beyond what was written`);
    this.persisted = index;
    return true;
  }

  /** Records that the state machine has applied everything up to `index`. */
  appliedTo(index: LogIndex): void {
    // Skip the range check: after a restart, `applied` may be ahead of the known commit index.
    if (index === this.applied) return;
    invariant(
      index >= this.applied && index <= this.committed,
      () => `applied ${index} is out of range [${this.applied}, ${this.committed}]`,
    );
    this.applied = index;
  }

  /** Returns the highest index that may be handed out to be applied. */
  appliedIndexUpperBound(): LogIndex {
    const limit = this.maxApplyUnpersistedLogLimit;
    if (limit === 0) return minOf(this.committed, this.persisted);
    if (limit === NO_LIMIT) return this.committed;
    return minOf(this.committed, this.persisted + BigInt(limit));
  }

  hasNextEntriesSince(since: LogIndex): boolean {
    const upperBound = this.appliedIndexUpperBound();
    return upperBound > since && upperBound >= this.firstIndex();
  }

  /** Entries after `since` and up to `last` that may be applied, as many as fit into `maxBytes` but at least one. */
  nextEntriesSince(since: LogIndex, maxBytes: number, last: LogIndex = this.committed): readonly Entry[] {
    const low = maxOf(since + 1n, this.firstIndex());
    const high = minOf(this.appliedIndexUpperBound(), last) + 1n;
    return this.slice(low, high, maxBytes, { canAsync: false, purpose: "ready", applied: this.applied });
  }

  /** Entries from `low` on, as many as fit into `maxBytes` but at least one if there is any. */
  entriesFrom(low: LogIndex, maxBytes: number, context: GetEntriesContext): readonly Entry[] {
    return this.slice(low, this.lastIndex() + 1n, maxBytes, context);
  }

  /**
   * Returns the entries of `[low, high)` from the storage and the tail, as many as fit but at least one. If the storage returns
   * fewer than requested, the tail is left out, so that the result has no gap.
   */
  slice(low: LogIndex, high: LogIndex, maxBytes: number, context: GetEntriesContext): readonly Entry[] {
    if (low >= high) return [];
    if (low < this.firstIndex()) throw new StorageError("compacted");
    if (high > this.lastIndex() + 1n) throw new StorageError("unavailable");
    const { offset } = this.unstable;
    if (low >= offset) return this.unstable.slice(low, high, maxBytes);
    const storedEnd = minOf(high, offset);
    const stored = limitSize(this.storage.entries(low, storedEnd, maxBytes, context), maxBytes);
    if (high <= offset || BigInt(stored.length) < storedEnd - low) return stored;
    return limitSize([...stored, ...this.unstable.slice(offset, high, maxBytes)], maxBytes);
  }

  /** Whether `[low, high)` holds a membership change. */
  hasConfChange(low: LogIndex, high: LogIndex, pageBytes: number, context: GetEntriesContext): boolean {
    return !this.confChanges(low, high, pageBytes, context).next().done;
  }

  /** Yields the indexes of the membership changes in `[low, high)`. Reads page by page: the range may be large. */
  *confChanges(
    low: LogIndex,
    high: LogIndex,
    pageBytes: number,
    context: GetEntriesContext,
  ): Generator<LogIndex> {
    let next = maxOf(low, this.firstIndex());
    while (next < high) {
      const page = this.slice(next, high, pageBytes, context);
      // An embedder's storage may omit the default type. If that counted as a change, a restart would commit the entry.
      for (const entry of page) if (entry.entryType > EntryType.EntryNormal) yield entry.index;
      if (page.length === 0)
        throw new InvariantViolation(`the storage returned nothing for [${next}, ${high})`);
      next += BigInt(page.length);
    }
  }

  /** Returns a snapshot for `to` that covers `requestIndex`. @throws StorageError `snapshotTemporarilyUnavailable`. */
  snapshot(requestIndex: LogIndex, to: NodeId): Snapshot {
    return this.storage.snapshot(requestIndex, to, { applied: this.applied, handedOut: this.handedOut });
  }

  /** Resets the log to this snapshot. Entries persisted beyond the old commit index are no longer trusted. */
  restore(snapshot: Snapshot): void {
    const { index } = snapshotPosition(snapshot);
    invariant(index >= this.committed, () => `restoring ${index} would undo committed ${this.committed}`);
    // The snapshot also replaces a state machine that was ahead of the commit index after a restart.
    this.applied = minOf(this.applied, this.committed);
    this.handedOut = minOf(this.handedOut, this.committed);
    this.restored = index;
    this.persisted = minOf(this.persisted, this.committed);
    this.committed = index;
    this.unstable.restore(snapshot);
  }

  /** Returns the commit index and its term for a vote message, or (0, 0) if the term is unknown. */
  commitInfo(): EntryId {
    const term = this.maybeTerm(this.committed);
    return term === undefined ? { index: 0n, term: 0n } : { index: this.committed, term };
  }
}
