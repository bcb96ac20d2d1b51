// The most recent commands that changed the state on this node. Change feeds read from it at their own pace. Changes are copied into
// large buffers, because thousands of small objects that outlive a garbage collection would slow down every command.

import { ChangesCompacted } from "../../protocol/command-errors.js";
import type { LogIndex } from "../../raft/core/types.js";
import type { ChangeHistoryLimits } from "../definition.js";

export interface AppliedCommand {
  readonly index: LogIndex;
  readonly now: number;
  /** The data of the log entry. */
  readonly data: Uint8Array;
  readonly outcome: Uint8Array;
}

/** Chunks start small, because a process can have thousands of groups that are rarely written. */
const FIRST_CHUNK_BYTES = 1024;
const MAX_CHUNK_BYTES = 256 * 1024;

/** A stored change is its index, its time and the length of its data, followed by its data and its outcome. */
const NOW_AT = 8;
const DATA_LENGTH_AT = 16;
const HEADER_BYTES = 20;

class Chunk {
  readonly #bytes: Uint8Array;
  readonly #numbers: DataView;
  /** The offset of each change, and then the end of the last one. */
  readonly #offsets = [0];

  constructor(readonly capacity: number) {
    this.#bytes = Buffer.allocUnsafeSlow(capacity);
    this.#numbers = new DataView(this.#bytes.buffer);
  }

  get count(): number {
    return this.#offsets.length - 1;
  }

  get freeBytes(): number {
    return this.capacity - this.#offsetAt(this.count);
  }

  append({ index, now, data, outcome }: AppliedCommand): void {
    const offset = this.#offsetAt(this.count);
    const outcomeAt = offset + HEADER_BYTES + data.length;
    this.#numbers.setBigUint64(offset, index);
    this.#numbers.setFloat64(offset + NOW_AT, now);
    this.#numbers.setUint32(offset + DATA_LENGTH_AT, data.length);
    this.#bytes.set(data, offset + HEADER_BYTES);
    this.#bytes.set(outcome, outcomeAt);
    this.#offsets.push(outcomeAt + outcome.length);
  }

  indexAt(position: number): LogIndex {
    return this.#numbers.getBigUint64(this.#offsetAt(position));
  }

  sizeAt(position: number): number {
    return this.#offsetAt(position + 1) - this.#offsetAt(position);
  }

  bytesFrom(position: number): number {
    return this.#offsetAt(this.count) - this.#offsetAt(position);
  }

  positionAfter(index: LogIndex): number {
    let position = 0;
    for (let high = this.count; position < high;) {
      const middle = (position + high) >>> 1;
      if (this.indexAt(middle) <= index) position = middle + 1;
      else high = middle;
    }
    return position;
  }

  firstAfter(index: LogIndex): AppliedCommand | undefined {
    const position = this.positionAfter(index);
    if (position === this.count) return undefined;
    const offset = this.#offsetAt(position);
    const outcomeAt = offset + HEADER_BYTES + this.#numbers.getUint32(offset + DATA_LENGTH_AT);
    return {
      index: this.indexAt(position),
      now: this.#numbers.getFloat64(offset + NOW_AT),
      data: this.#bytes.subarray(offset + HEADER_BYTES, outcomeAt),
      outcome: this.#bytes.subarray(outcomeAt, this.#offsetAt(position + 1)),
    };
  }

  /** Every position up to `count` has an offset. This runs while entries are applied, so it must not throw. */
  #offsetAt(position: number): number {
    return this.#offsets[position] ?? 0;
  }
}

export class ChangeHistory {
  #chunks: Chunk[] = [];
  /** The number of changes in the first chunk that have been dropped. */
  #dropped = 0;
  #count = 0;
  #bytes = 0;
  #compactedIndex: LogIndex = 0n;

  constructor(private readonly limits: ChangeHistoryLimits) {}

  /** The history contains every change after this index. */
  get compactedIndex(): LogIndex {
    return this.#compactedIndex;
  }

  /** The limits apply only at the next `trim`. */
  append(change: AppliedCommand): void {
    const size = HEADER_BYTES + change.data.length + change.outcome.length;
    let chunk = this.#chunks.at(-1);
    if (chunk === undefined || chunk.freeBytes < size) {
      const capacity =
        chunk === undefined ? FIRST_CHUNK_BYTES : Math.min(2 * chunk.capacity, MAX_CHUNK_BYTES);
      chunk = new Chunk(Math.max(capacity, size));
      this.#chunks.push(chunk);
    }
    chunk.append(change);
    this.#count += 1;
    this.#bytes += size;
  }

  /**
   * Drops the oldest changes, down to a multiple of the limits.
   * @param keepAfter the changes after this index stay, whatever their size
   */
  trim(factor: number, keepAfter: LogIndex | undefined): void {
    for (let chunk = this.#chunks[0]; chunk !== undefined; chunk = this.#chunks[0]) {
      if (!this.#exceeds(factor, this.#count, this.#bytes)) return;
      if (keepAfter !== undefined && chunk.indexAt(this.#dropped) > keepAfter) return;
      this.#dropOldest(chunk);
    }
  }

  /** Whether the changes after an index exceed a multiple of the limits. */
  exceedsLimits(factor: number, after: LogIndex): boolean {
    if (!this.#exceeds(factor, this.#count, this.#bytes)) return false;
    let count = 0;
    let bytes = 0;
    for (const chunk of this.#chunks) {
      const position = chunk.positionAfter(after);
      count += chunk.count - position;
      bytes += chunk.bytesFrom(position);
    }
    return this.#exceeds(factor, count, bytes);
  }

  /** Empties the history, because the state has been replaced. */
  reset(compactedIndex: LogIndex): void {
    this.#chunks = [];
    this.#dropped = 0;
    this.#count = 0;
    this.#bytes = 0;
    this.#compactedIndex = compactedIndex;
  }

  /** Returns the first change after an index, or undefined if there is none yet. @throws ChangesCompacted */
  next(after: LogIndex): AppliedCommand | undefined {
    if (after < this.#compactedIndex) throw new ChangesCompacted(after, this.#compactedIndex);
    // The search runs backwards, because most readers are near the end.
    const at = Math.max(
      0,
      this.#chunks.findLastIndex((chunk) => chunk.indexAt(0) <= after),
    );
    return this.#chunks[at]?.firstAfter(after) ?? this.#chunks[at + 1]?.firstAfter(after);
  }

  #exceeds(factor: number, count: number, bytes: number): boolean {
    return count > factor * this.limits.maxChanges || bytes > factor * this.limits.maxBytes;
  }

  #dropOldest(chunk: Chunk): void {
    this.#compactedIndex = chunk.indexAt(this.#dropped);
    this.#bytes -= chunk.sizeAt(this.#dropped);
    this.#count -= 1;
    this.#dropped += 1;
    if (this.#dropped < chunk.count) return;
    this.#chunks.shift();
    this.#dropped = 0;
  }
}
