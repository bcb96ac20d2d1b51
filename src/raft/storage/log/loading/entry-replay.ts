// Determines which of a group's entries belong to its log. The state record describes the log at one moment, and the entries
// appended since then update it. Entries arrive in write order and include dead ones.

import type { HardState } from "../../../../gen/eraftpb_pb.js";
import { type GroupId, type LogIndex, maxOf, minOf } from "../../../core/types.js";
import { EntryPositions } from "../entry-positions.js";
import { type GroupEntryKey, sequenceIn } from "../records/group-keys.js";
import type { GroupRecord } from "../records/record-values.js";
import { firstIndexOf } from "../records/run.js";
import { runHardState } from "../records/run-codec.js";
import type { TermRuns } from "../term-runs.js";
import { EntryChain } from "./loaded-log.js";

export class EntryReplay {
  readonly positions = new EntryPositions();
  readonly #chain: EntryChain;
  #hardState: HardState;
  #isSince = false;
  /** An entry has arrived without its predecessor: either the entry is dead, or the predecessor is lost. */
  #isGapOpen = false;

  constructor(
    file: string,
    groupId: GroupId,
    private readonly state: GroupRecord,
  ) {
    this.#hardState = state.hardState;
    this.#chain = new EntryChain(file, groupId, state.extent.boundary);
  }

  /** The hard state as of the entries replayed so far. */
  get hardState(): HardState {
    return this.#hardState;
  }

  get last(): LogIndex {
    return this.#chain.next - 1n;
  }

  get terms(): TermRuns {
    return this.#chain.terms;
  }

  get longestContext(): number {
    return this.#chain.longestContext;
  }

  /** Replays a run, intact or not. It replaces all earlier entries from its first index on. */
  take(run: GroupEntryKey, record: Buffer, isIntact: boolean): void {
    const { extent } = this.state;
    if (run.sequence >= this.state.sequence) this.#begin();
    const first = maxOf(firstIndexOf(run), extent.boundary.index + 1n);
    const last = this.#isSince ? run.index : minOf(run.index, extent.last);
    if (first > last) return;
    if (first > this.#chain.next) {
      this.#isGapOpen = true;
      return;
    }
    if (first < this.#chain.next) {
      this.#chain.truncateFrom(first);
      this.positions.truncateFrom(first);
    }
    this.#isGapOpen = false;
    this.#chain.append(run, record, isIntact, last);
    this.positions.append(first, sequenceIn(run, first), Number(last - first) + 1);
    if (this.#isSince && isIntact) this.#hardState = runHardState(record) ?? this.#hardState;
  }

  /**
   * Checks the log after the last entry was replayed.
   * @throws StorageFault naming the first missing or invalid entry
   */
  requireComplete(): void {
    this.#begin();
    this.#chain.requireComplete(this.#isGapOpen ? this.last + 1n : this.last);
  }

  /** Marks the end of the entries that the state record covers. */
  #begin(): void {
    if (this.#isSince) return;
    this.#isSince = true;
    this.#isGapOpen = this.#chain.next <= this.state.extent.last;
  }
}
