// Determines which of a group's entries belong to its log. The state record describes the log at one moment, and the entries
// appended since then update it. Entries arrive in write order and include dead ones.

import type { HardState } from "../../../../gen/eraftpb_pb.js";
import type { GroupId, LogIndex } from "../../../core/types.js";
import { EntryPositions } from "../entry-positions.js";
import type { GroupEntryKey } from "../records/group-keys.js";
import { entryRecordHardState } from "../records/record-codec.js";
import type { GroupState } from "../records/record-values.js";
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
    private readonly state: GroupState,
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

  /** Replays an entry, intact or not. It replaces all earlier entries from its index on. */
  take({ sequence, index }: GroupEntryKey, record: Buffer, isIntact: boolean): void {
    const { boundary, last } = this.state.extent;
    if (sequence >= this.state.sequence) this.#begin();
    else if (index > last) return;
    if (index <= boundary.index) return;
    if (index > this.#chain.next) {
      this.#isGapOpen = true;
      return;
    }
    if (index < this.#chain.next) {
      this.#chain.truncateFrom(index);
      this.positions.truncateFrom(index);
    }
    this.#isGapOpen = false;
    this.#chain.append(record, isIntact);
    this.positions.append(index, sequence);
    if (this.#isSince && isIntact) this.#hardState = entryRecordHardState(record) ?? this.#hardState;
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
