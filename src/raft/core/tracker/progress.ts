// The leader's view of one peer's log, and the flow control state that decides whether more may be sent to it.

import { assertNever, InvariantViolation } from "../errors.js";
import { type LogIndex, maxOf, minOf, NO_INDEX, type ProgressStateName } from "../types.js";
import { Inflights } from "./inflights.js";

/**
 * The replication progress of one peer. `matched < nextIdx` holds after the first acknowledgement, rejection or state change.
 * Until then, `nextIdx` is the value passed in. raft-rs: `Progress`.
 */
export class Progress {
  /** The highest index up to which the peer's log is known to match the leader's. */
  matched: LogIndex = NO_INDEX;
  /** The index of the first entry of the next append. Entries between `matched` and this index are in flight. */
  nextIdx: LogIndex;
  /**
   * - `Probe`: one append at a time, to find out where the logs agree.
   * - `Replicate`: a window of appends; `nextIdx` moves when they are sent.
   * - `Snapshot`: no appends until the snapshot has arrived or failed.
   */
  state: ProgressStateName = "Probe";
  /** In Probe, an append is in flight. In Replicate, the last append filled the window. Cleared when the peer responds. */
  paused = false;
  /** In state Snapshot, the index of the snapshot sent; {@link NO_INDEX} once it has failed. */
  pendingSnapshot: LogIndex = NO_INDEX;
  /** The lowest index of the snapshot that the peer has requested. */
  pendingRequestSnapshot: LogIndex = NO_INDEX;
  /** Whether the peer has responded since the last quorum check. */
  recentActive = false;
  isLearner = false;
  /** The peer's commit group. 0 means unassigned. */
  commitGroupId = 0n;
  /** The highest commit index that the peer has reported. */
  committedIndex: LogIndex = NO_INDEX;
  inflights: Inflights;

  /** @param maxInflightMsgs, maxInflightBytes the limits of {@link Inflights}. */
  constructor(nextIdx: LogIndex, maxInflightMsgs: number, maxInflightBytes: number) {
    this.nextIdx = nextIdx;
    this.inflights = new Inflights(maxInflightMsgs, maxInflightBytes);
  }

  /**
   * Resets the knowledge of the peer's log for a new term. The reported commit index and the commit group are kept, because
   * neither depends on the leader.
   */
  reset(nextIdx: LogIndex, maxInflightMsgs: number, maxInflightBytes: number): void {
    this.matched = NO_INDEX;
    this.nextIdx = nextIdx;
    this.state = "Probe";
    this.paused = false;
    this.pendingSnapshot = NO_INDEX;
    this.pendingRequestSnapshot = NO_INDEX;
    this.recentActive = false;
    this.inflights = new Inflights(maxInflightMsgs, maxInflightBytes);
  }

  /** Starts probing after `matched`, or after the pending snapshot if that is later and was not reported as failed. */
  becomeProbe(): void {
    this.#enter("Probe", maxOf(this.matched, this.pendingSnapshot) + 1n);
  }

  becomeReplicate(): void {
    this.#enter("Replicate", this.matched + 1n);
  }

  /** @param index the last index that the snapshot being sent covers. */
  becomeSnapshot(index: LogIndex): void {
    this.#enter("Snapshot", maxOf(this.matched, index) + 1n);
    this.pendingSnapshot = index;
  }

  #enter(state: ProgressStateName, nextIdx: LogIndex): void {
    this.state = state;
    this.nextIdx = nextIdx;
    this.paused = false;
    this.pendingSnapshot = NO_INDEX;
    this.inflights.reset();
  }

  /** Records that the snapshot did not arrive, so that {@link becomeProbe} ignores its index. */
  snapshotFailure(): void {
    this.pendingSnapshot = NO_INDEX;
  }

  /** Whether the peer's log has reached the index of the snapshot sent to it. */
  isSnapshotCaughtUp(): boolean {
    return this.state === "Snapshot" && this.matched >= this.pendingSnapshot;
  }

  /**
   * Records that the peer's log matches up to `index`.
   * @returns false for a stale acknowledgement, in which case only `nextIdx` may have changed.
   */
  maybeUpdate(index: LogIndex): boolean {
    this.nextIdx = maxOf(this.nextIdx, index + 1n);
    if (index <= this.matched) return false;
    this.matched = index;
    this.resume();
    return true;
  }

  /** Records the peer's commit index. Late messages never lower it. */
  updateCommitted(index: LogIndex): void {
    this.committedIndex = maxOf(this.committedIndex, index);
  }

  /** Advances `nextIdx` on the assumption that the entries up to `lastIndex` will arrive. */
  optimisticUpdate(lastIndex: LogIndex): void {
    this.nextIdx = lastIndex + 1n;
  }

  /**
   * Records that the peer rejected the append that follows index `rejected`. raft-rs: `maybe_decr_to`.
   * @param matchHint the index at which the logs may agree.
   * @param requestSnapshot the snapshot index that the peer requests instead, or {@link NO_INDEX} for none.
   * @returns false for a stale rejection, in which case nothing changes.
   */
  maybeDecrTo(rejected: LogIndex, matchHint: LogIndex, requestSnapshot: LogIndex): boolean {
    const asksForSnapshot = requestSnapshot !== NO_INDEX;
    switch (this.state) {
      case "Replicate":
        if (rejected < this.matched) return false;
        if (asksForSnapshot) {
          this.pendingRequestSnapshot = requestSnapshot;
          return true;
        }
        if (rejected === this.matched) return false;
        this.nextIdx = this.matched + 1n;
        return true;
      case "Probe":
      case "Snapshot":
        if (asksForSnapshot) {
          if (this.pendingRequestSnapshot === NO_INDEX) this.pendingRequestSnapshot = requestSnapshot;
          this.resume();
          return true;
        }
        // While a snapshot is in flight, there is no outstanding append to reject.
        if (this.state === "Snapshot" || this.nextIdx - 1n !== rejected) return false;
        // Without the lower bound, a late rejection would cause matched entries to be resent.
        this.nextIdx = maxOf(minOf(rejected, matchHint + 1n), this.matched + 1n);
        this.resume();
        return true;
      default:
        return assertNever(this.state);
    }
  }

  /** Whether appends to the peer are paused until it responds. */
  isPaused(): boolean {
    // An operator has turned off appends to this peer.
    if (this.inflights.capacity === 0) return true;
    switch (this.state) {
      case "Probe":
        return this.paused;
      case "Replicate":
        // A full window lets one message without entries through, in case the appends were lost.
        return this.paused && this.inflights.full();
      case "Snapshot":
        return true;
      default:
        return assertNever(this.state);
    }
  }

  pause(): void {
    this.paused = true;
  }

  resume(): void {
    this.paused = false;
  }

  /**
   * Records that an append was sent with `count` entries from `nextIdx`, totalling `bytes`. An empty append does not pause a
   * probing peer, because it has no entries to acknowledge. etcd/raft: `SentEntries`; raft-rs: `update_state`.
   * @throws InvariantViolation in state Snapshot, or when the window is too full for the entries.
   */
  sentEntries(count: number, bytes: number): void {
    switch (this.state) {
      case "Probe":
        if (count > 0) this.pause();
        return;
      case "Replicate":
        if (count > 0) {
          const lastIndex = this.nextIdx + BigInt(count) - 1n;
          this.inflights.add(lastIndex, bytes);
          this.optimisticUpdate(lastIndex);
        }
        this.paused = this.inflights.full();
        return;
      case "Snapshot":
        throw new InvariantViolation("an append was sent to a peer that waits for a snapshot");
      default:
        assertNever(this.state);
    }
  }

  /**
   * Records that `count` entries, totalling `bytes`, were added to the last append while it was still in the outbox. It still
   * counts as one message in the window.
   */
  addedToLastAppend(count: number, bytes: number): void {
    if (count === 0) return;
    // Only the Replicate state has a non-empty window.
    if (this.inflights.count === 0) {
      this.sentEntries(count, bytes);
      return;
    }
    const lastIndex = this.nextIdx + BigInt(count) - 1n;
    this.inflights.growLast(lastIndex, bytes);
    this.optimisticUpdate(lastIndex);
    this.paused = this.inflights.full();
  }
}
