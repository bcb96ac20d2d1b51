// The window of unacknowledged appends to a replicating peer, limited by message count and by bytes. Only an acknowledgement or a
// reset frees a slot, because freeing one per heartbeat would flood a stuck peer.

import { ConfigInvalid, invariant } from "../errors.js";
import { shownNumber } from "../input/values.js";
import type { LogIndex } from "../types.js";

const FIRST_BUFFER_SLOTS = 16;

/** raft-rs: `Inflights`; the byte limit is etcd/raft's `MaxInflightBytes`. */
export class Inflights {
  #capacity: number;
  readonly #maxBytes: number;
  /** A ring buffer: slot `(start + n) % buffer length` holds the n-th oldest message. It starts empty and grows on demand. */
  #lastIndexes: LogIndex[] = [];
  #sizes: number[] = [];
  #start = 0;
  #count = 0;
  #bytes = 0;

  /**
   * @param capacity the maximum number of messages. With 0, the window is always full.
   * @param maxBytes the maximum entry bytes, which only the last message may exceed. `NO_LIMIT` or 0 limits messages only.
   * @throws ConfigInvalid if the capacity is not a non-negative integer.
   */
  constructor(capacity: number, maxBytes: number) {
    requireCapacity(capacity);
    this.#capacity = capacity;
    this.#maxBytes = maxBytes;
  }

  /** The number of messages in flight. */
  get count(): number {
    return this.#count;
  }

  /** The entry bytes in flight. */
  get bytes(): number {
    return this.#bytes;
  }

  get capacity(): number {
    return this.#capacity;
  }

  /** The number of allocated slots, used or not. */
  get bufferCapacity(): number {
    return this.#lastIndexes.length;
  }

  full(): boolean {
    return this.#count >= this.#capacity || (this.#maxBytes > 0 && this.#bytes >= this.#maxBytes);
  }

  /**
   * Records a message that was just sent.
   * @param lastIndex the index of its last entry, larger than those added before.
   * @param bytes the size of its entries.
   * @throws InvariantViolation when the window is {@link full}.
   */
  add(lastIndex: LogIndex, bytes: number): void {
    invariant(
      !this.full(),
      () =>
        `an append up to ${lastIndex} was sent into a full window: ${this.#count} messages, ${this.#bytes} bytes`,
    );
    if (this.#count === this.#lastIndexes.length) {
      this.#resizeBuffer(Math.min(this.#capacity, Math.max(FIRST_BUFFER_SLOTS, 2 * this.#count)));
    }
    const slot = (this.#start + this.#count) % this.#lastIndexes.length;
    this.#lastIndexes[slot] = lastIndex;
    this.#sizes[slot] = bytes;
    this.#count++;
    this.#bytes += bytes;
  }

  /**
   * Records that entries were added to the most recent message before it left the outbox.
   * @throws InvariantViolation when no message is in flight.
   */
  growLast(lastIndex: LogIndex, bytes: number): void {
    invariant(
      this.#count > 0,
      () => `there is no append in flight to which entries up to ${lastIndex} could be added`,
    );
    const slot = (this.#start + this.#count - 1) % this.#lastIndexes.length;
    this.#lastIndexes[slot] = lastIndex;
    this.#sizes[slot] = (this.#sizes[slot] ?? 0) + bytes;
    this.#bytes += bytes;
  }

  /** Frees every message whose last index is at most `index`. A stale index or an empty window is harmless. */
  freeTo(index: LogIndex): void {
    const slots = this.#lastIndexes.length;
    while (this.#count > 0 && (this.#lastIndexes[this.#start] ?? index) <= index) {
      this.#bytes -= this.#sizes[this.#start] ?? 0;
      this.#start = (this.#start + 1) % slots;
      this.#count--;
    }
    if (this.#count === 0 && slots > this.#capacity) this.#resizeBuffer(this.#capacity);
  }

  /** Discards every message and frees the buffer. */
  reset(): void {
    this.#count = 0;
    this.#bytes = 0;
    this.#resizeBuffer(0);
  }

  /**
   * Changes the maximum number of messages in flight, without dropping any. After a reduction, the window stays full until
   * acknowledgements bring it below the new capacity, and the buffer shrinks once it is empty.
   * @throws ConfigInvalid unless `capacity` is a non-negative integer. The capacity is left unchanged.
   */
  setCapacity(capacity: number): void {
    requireCapacity(capacity);
    this.#capacity = capacity;
    if (this.#count === 0 && this.#lastIndexes.length > capacity) this.#resizeBuffer(capacity);
  }

  /** Frees the buffer if the window is empty, which is useful for an idle group. */
  maybeFreeBuffer(): void {
    if (this.#count === 0) this.#resizeBuffer(0);
  }

  /** Moves the messages to the front of a buffer of `slots`, which must hold them all. */
  #resizeBuffer(slots: number): void {
    const lastIndexes = new Array<LogIndex>(slots).fill(0n);
    const sizes = new Array<number>(slots).fill(0);
    for (let nth = 0; nth < this.#count; nth++) {
      const slot = (this.#start + nth) % this.#lastIndexes.length;
      lastIndexes[nth] = this.#lastIndexes[slot] ?? 0n;
      sizes[nth] = this.#sizes[slot] ?? 0;
    }
    this.#lastIndexes = lastIndexes;
    this.#sizes = sizes;
    this.#start = 0;
  }
}

function requireCapacity(capacity: number): void {
  if (!Number.isSafeInteger(capacity) || capacity < 0) {
    throw new ConfigInvalid(
      `the inflight capacity must be an integer of at least 0, got ${shownNumber(capacity)}`,
    );
  }
}
