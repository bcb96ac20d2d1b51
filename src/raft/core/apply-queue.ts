// Tracks the committed entries that have been handed to the embedder but not yet applied.

import { equals } from "@bufbuild/protobuf";
import {
  type ConfChangeV2,
  ConfChangeV2Schema,
  type ConfState,
  type Entry,
  EntryType,
  type Snapshot,
} from "../../gen/eraftpb_pb.js";
import { decodeConfChange, leavesJoint } from "./confchange/conf-change.js";
import { InvariantViolation } from "./errors.js";
import { entriesSize, snapshotPosition } from "./messages.js";
import { applyConfChange } from "./raft/membership/membership.js";
import { OvertakenChanges } from "./raft/membership/overtaken-changes.js";
import { applied } from "./raft/raft.js";
import type { RaftState } from "./raft/state.js";
import { type LogIndex, NO_LIMIT } from "./types.js";

/** Committed entries that were handed out together. */
interface Batch {
  readonly lastIndex: LogIndex;
  readonly bytes: number;
}

export class ApplyQueue {
  readonly #raft: RaftState;
  /** The batches that count against the apply budget, oldest first. Stays empty if there is no limit. */
  readonly #applying: Batch[] = [];
  #applyingBytes = 0;
  /** The number of membership changes that were handed out, and not passed to `applyConfChange`. */
  #openChanges = 0;
  /** Set from when a snapshot overtakes entries that were handed out, until the last snapshot is applied. */
  #overtaken: OvertakenChanges | undefined;

  constructor(raft: RaftState) {
    this.#raft = raft;
  }

  /** The membership that belongs in the storage now. */
  get confState(): ConfState {
    return this.#overtaken?.confState ?? this.#raft.tracker.toConfState();
  }

  /** Runs an input that may restore a snapshot. */
  mayRestore<T>(input: () => T): T {
    const { log, tracker } = this.#raft;
    const pending = log.unstable.snapshot;
    const before = tracker.toConfState();
    const result = input();
    if (log.unstable.snapshot !== pending && (log.applied < log.handedOut || this.#openChanges > 0)) {
      this.#overtaken ??= new OvertakenChanges(log.storage, before);
    }
    return result;
  }

  /** Records that the embedder was handed a snapshot. */
  handOutSnapshot(snapshot: Snapshot): void {
    this.#raft.log.handedOut = snapshotPosition(snapshot).index;
    this.#overtaken?.handOutSnapshot(snapshot);
  }

  /** Whether there are entries to apply and the budget allows some of them. */
  canHandOut(): boolean {
    const { log } = this.#raft;
    return (
      !this.#raft.needsSnapshot &&
      // Entries that follow a snapshot are held back until the snapshot is applied.
      log.applied >= log.restored &&
      log.unstable.snapshot === undefined &&
      !this.#isBudgetSpent() &&
      log.hasNextEntriesSince(log.handedOut)
    );
  }

  /** Returns the next entries to apply, within the budget. Entries handed out but not yet applied count against it. */
  handOut(upTo?: LogIndex): readonly Entry[] {
    if (!this.canHandOut()) return [];
    const { log, role, settings } = this.#raft;
    const entries = log.nextEntriesSince(
      log.handedOut,
      settings.maxCommittedSizePerReady - this.#applyingBytes,
      upTo,
    );
    const last = entries.at(-1);
    if (last === undefined) return [];
    if (Number(last.index - log.handedOut) !== entries.length) {
      throw new InvariantViolation(
        `entry ${log.handedOut + 1n} is the next to apply, but the storage has ${entries.length} entries that end at ${last.index}: ` +
          "compact only applied entries, and note that compact(index) also drops the entry at index",
      );
    }
    log.handedOut = last.index;
    this.#overtaken = undefined;
    for (const { entryType } of entries) if (entryType !== EntryType.EntryNormal) this.#openChanges += 1;
    if (settings.maxCommittedSizePerReady !== NO_LIMIT) {
      const bytes = entriesSize(entries);
      this.#applying.push({ lastIndex: last.index, bytes });
      this.#applyingBytes += bytes;
    }
    if (role.kind === "leader") role.uncommitted.release(entries);
    // Copy the array, because the storage may own it.
    return [...entries];
  }

  /** See `RawNode.applyConfChange`. */
  applyConfChange(change: ConfChangeV2): ConfState {
    if (this.#openChanges > 0) this.#openChanges -= 1;
    else this.#requireNotProposed(change);
    return this.#overtaken?.apply(change) ?? applyConfChange(this.#raft, change);
  }

  /** A change without an entry is allowed, for a bootstrap or a repair. One that waits in the log may still be replaced. */
  #requireNotProposed(change: ConfChangeV2): void {
    const { log, role } = this.#raft;
    // All changes that leave a joint configuration are equal, so such a change does not identify its entry.
    if (role.kind !== "leader" || role.pendingConfIndex <= log.committed || leavesJoint(change)) return;
    const index = role.pendingConfIndex;
    const [entry] = log.slice(index, index + 1n, 0, { canAsync: false, purpose: "confChangeScan" });
    if (entry === undefined || entry.entryType === EntryType.EntryNormal) return;
    if (!equals(ConfChangeV2Schema, change, decodeConfChange(entry.entryType, entry.data))) return;
    throw new InvariantViolation(
      `the membership change at ${index} is not committed: apply it when it arrives in committedEntries`,
    );
  }

  /** Records that the embedder has applied everything up to `index`. */
  applied(index: LogIndex): void {
    const { log } = this.#raft;
    if (index > log.handedOut) {
      throw new InvariantViolation(
        `applied ${index} is out of range [${log.applied}, ${log.handedOut}]: report only what a Ready has handed out to apply`,
      );
    }
    applied(this.#raft, index);
    if (this.#overtaken !== undefined && index >= log.restored) this.#overtaken = undefined;
    for (let first = this.#applying[0]; first && first.lastIndex <= index; first = this.#applying[0]) {
      this.#applyingBytes -= first.bytes;
      this.#applying.shift();
    }
  }

  #isBudgetSpent(): boolean {
    return this.#applyingBytes > 0 && this.#applyingBytes >= this.#raft.settings.maxCommittedSizePerReady;
  }
}
