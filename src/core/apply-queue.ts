// Tracks the committed entries that have been handed to the embedder but not yet applied.

import type { Entry } from "../gen/eraftpb_pb.js";
import { entriesSize } from "./messages.js";
import type { RaftState } from "./raft/state.js";
import { type LogIndex, NO_LIMIT } from "./types.js";

/** Committed entries that were handed out together. */
interface Batch {
  readonly lastIndex: LogIndex;
  readonly bytes: number;
}

export class ApplyQueue {
  readonly #raft: RaftState;
  /** The last index handed out, as a committed entry or in a snapshot. */
  #handedOut: LogIndex;
  /** Entries that follow a snapshot are held back until the snapshot is applied. */
  #snapshotIndex: LogIndex = 0n;
  /** The batches that count against the apply budget, oldest first. Stays empty if there is no limit. */
  readonly #applying: Batch[] = [];
  #applyingBytes = 0;

  constructor(raft: RaftState) {
    this.#raft = raft;
    this.#handedOut = raft.log.applied;
  }

  /** The last index that the embedder has, as an entry or in a snapshot. */
  get handedOut(): LogIndex {
    return this.#handedOut;
  }

  /** Records that the embedder was handed a snapshot that ends at `index`. */
  handOutSnapshot(index: LogIndex): void {
    this.#handedOut = index;
    this.#snapshotIndex = index;
  }

  /** Whether there are entries to apply and the budget allows some of them. */
  canHandOut(): boolean {
    const { log } = this.#raft;
    return (
      !this.#raft.needsSnapshot &&
      log.applied >= this.#snapshotIndex &&
      log.unstable.snapshot === undefined &&
      !this.#isBudgetSpent() &&
      log.hasNextEntriesSince(this.#handedOut)
    );
  }

  /** Returns the next entries to apply, within the budget. Entries handed out but not yet applied count against it. */
  handOut(): readonly Entry[] {
    if (!this.canHandOut()) return [];
    const { log, role, settings } = this.#raft;
    const entries = log.nextEntriesSince(
      this.#handedOut,
      settings.maxCommittedSizePerReady - this.#applyingBytes,
    );
    const last = entries.at(-1);
    if (last === undefined) return [];
    this.#handedOut = last.index;
    if (settings.maxCommittedSizePerReady !== NO_LIMIT) {
      const bytes = entriesSize(entries);
      this.#applying.push({ lastIndex: last.index, bytes });
      this.#applyingBytes += bytes;
    }
    if (role.kind === "leader") role.uncommitted.release(entries);
    // Copy the array, because the storage may own it.
    return [...entries];
  }

  /** Records that the embedder has applied everything up to `index`. */
  applied(index: LogIndex): void {
    for (let first = this.#applying[0]; first && first.lastIndex <= index; first = this.#applying[0]) {
      this.#applyingBytes -= first.bytes;
      this.#applying.shift();
    }
  }

  #isBudgetSpent(): boolean {
    return this.#applyingBytes > 0 && this.#applyingBytes >= this.#raft.settings.maxCommittedSizePerReady;
  }
}
