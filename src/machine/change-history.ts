// The most recent commands that changed the state on this node. Change feeds read from it at their own pace.

import type { LogIndex } from "../core/types.js";
import type { Cancel } from "../node/ports.js";
import type { ChangeHistoryLimits } from "./definition.js";
import type { AppliedCommand } from "./entry-format.js";
import { ChangesCompacted } from "./errors.js";

/** An estimate of the memory that a change occupies in addition to its input and result. */
const BYTES_PER_CHANGE = 150;

export class ChangeHistory {
  /** In log order from `#head` on. */
  #changes: (AppliedCommand | undefined)[] = [];
  #head = 0;
  #bytes = 0;
  /** The history contains every change after this index. */
  #compactedIndex: LogIndex;
  readonly #listeners = new Set<() => void>();

  constructor(
    private readonly limits: ChangeHistoryLimits,
    appliedIndex: LogIndex,
  ) {
    this.#compactedIndex = appliedIndex;
  }

  get isWatched(): boolean {
    return this.#listeners.size > 0;
  }

  append(change: AppliedCommand): void {
    const { maxChanges, maxBytes } = this.limits;
    this.#changes.push(change);
    this.#bytes += sizeOf(change);
    while (this.#changes.length - this.#head > maxChanges || this.#bytes > maxBytes) this.#dropOldest();
  }

  /** Empties the history, because a snapshot has replaced the state. */
  reset(appliedIndex: LogIndex): void {
    this.#changes = [];
    this.#head = 0;
    this.#bytes = 0;
    this.#compactedIndex = appliedIndex;
  }

  /** Returns the first change after an index, or undefined if there is none yet. @throws ChangesCompacted */
  next(after: LogIndex): AppliedCommand | undefined {
    if (after < this.#compactedIndex) throw new ChangesCompacted(after, this.#compactedIndex);
    let low = this.#head;
    for (let high = this.#changes.length; low < high; ) {
      const middle = (low + high) >>> 1;
      if ((this.#changes[middle]?.index ?? 0n) <= after) low = middle + 1;
      else high = middle;
    }
    return this.#changes[low];
  }

  /** Registers a listener for `notify`. */
  watch(listener: () => void): Cancel {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  notify(): void {
    for (const listener of this.#listeners) listener();
  }

  #dropOldest(): void {
    const oldest = this.#changes[this.#head];
    if (oldest === undefined) return;
    this.#compactedIndex = oldest.index;
    this.#bytes -= sizeOf(oldest);
    this.#changes[this.#head] = undefined;
    this.#head += 1;
    if (2 * this.#head > this.#changes.length) {
      this.#changes = this.#changes.slice(this.#head);
      this.#head = 0;
    }
  }
}

function sizeOf({ payload, outcome }: AppliedCommand): number {
  return BYTES_PER_CHANGE + payload.length + outcome.length;
}
