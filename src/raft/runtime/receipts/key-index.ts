// Finds the log index of a key's receipt. On disk, an index by hash would dirty a random page for each key. So this one is in memory,
// outside the heap, and is built again at each start. It holds only 32 bits of each hash, and a match must be checked on disk.

import { invariant } from "../../core/errors.js";

/** A slot has the hash, and then the index as a double, which is 0 if the slot is empty. */
const SLOT_BYTES = 12;
const INDEX_AT = 4;
const HASHES = 2 ** 32;
const MIN_SLOTS = 8;
const MAX_LOAD = 0.8;
/** The slots for each key after a rebuild, and the most that expiry may leave, which take 24 bytes. */
const NEW_SLOTS_PER_KEY = 1.75;
const MAX_SLOTS_PER_KEY = 2;
/**
 * A large index has shards that grow by themselves, so that no step holds the event loop for long. Each takes some of the heap, so a
 * small index has only one.
 */
const SHARDS = 256;
const SPLIT_SLOTS = 128 * 1024;
const MERGE_SLOTS = SPLIT_SLOTS / 2;
const SLOTS_PER_STEP = 512 * 1024;
const NONE: readonly number[] = [];

/** In its methods, `expiredThrough` is the index up to which the receipts are gone, so that their slots can be freed. */
export class KeyIndex {
  #shards: Shard[] = [];
  #slots = 0;
  #nextToShrink = 0;

  add(hash: number, index: number, expiredThrough: number): void {
    if (this.#shards.length === 0) this.#reshard(1, expiredThrough);
    if (this.#shardOf(hash).isFull) {
      if (this.#shards.length === 1 && this.#slots >= SPLIT_SLOTS) this.#reshard(SHARDS, expiredThrough);
      else this.#rebuild(hash % this.#shards.length, expiredThrough);
    }
    this.#shardOf(hash).add(hash, index);
  }

  /** Returns the indexes at which the key may have a receipt, the latest first. */
  candidates(hash: number): readonly number[] {
    return this.#shards.length === 0 ? NONE : this.#shardOf(hash).find(hash);
  }

  isTooLargeFor(keys: number): boolean {
    return this.#slots > (keys === 0 ? 0 : MAX_SLOTS_PER_KEY * keys + MIN_SLOTS * this.#shards.length);
  }

  /** Takes one step towards the size that this many keys need. */
  shrink(keys: number, expiredThrough: number): void {
    if (keys === 0) {
      this.#shards = [];
      this.#slots = 0;
    }
    for (let left = SLOTS_PER_STEP; left > 0 && this.isTooLargeFor(keys);) {
      this.#nextToShrink = (this.#nextToShrink + 1) % this.#shards.length;
      left -= this.#shardOf(this.#nextToShrink).slots;
      this.#rebuild(this.#nextToShrink, expiredThrough);
    }
    if (this.#shards.length > 1 && this.#slots <= MERGE_SLOTS) this.#reshard(1, expiredThrough);
  }

  #shardOf(hash: number): Shard {
    const shard = this.#shards[hash % this.#shards.length];
    invariant(shard !== undefined, () => "the index of idempotency keys has no shard");
    return shard;
  }

  #rebuild(id: number, expiredThrough: number): void {
    const old = this.#shardOf(id);
    let keys = 0;
    old.forEachAfter(expiredThrough, () => {
      keys += 1;
    });
    const shard = new Shard(keys);
    old.forEachAfter(expiredThrough, (hash, index) => shard.add(hash, index));
    this.#shards[id] = shard;
    this.#slots += shard.slots - old.slots;
  }

  #reshard(count: number, expiredThrough: number): void {
    const old = this.#shards;
    const sizes = new DataView(new ArrayBuffer(4 * count));
    const countKey = (hash: number): void => {
      const at = 4 * (hash % count);
      sizes.setUint32(at, sizes.getUint32(at) + 1);
    };
    for (const shard of old) shard.forEachAfter(expiredThrough, countKey);
    this.#shards = Array.from({ length: count }, (_, id) => new Shard(sizes.getUint32(4 * id)));
    this.#slots = this.#shards.reduce((sum, { slots }) => sum + slots, 0);
    for (const shard of old)
      shard.forEachAfter(expiredThrough, (hash, index) => this.#shardOf(hash).add(hash, index));
  }
}

/** A table with open addressing. */
class Shard {
  readonly slots: number;
  readonly #view: DataView;
  #used = 0;

  constructor(keys: number) {
    this.slots = MIN_SLOTS + Math.floor(NEW_SLOTS_PER_KEY * keys);
    this.#view = new DataView(new ArrayBuffer(this.slots * SLOT_BYTES));
  }

  get isFull(): boolean {
    return this.#used >= this.slots * MAX_LOAD;
  }

  add(hash: number, index: number): void {
    let slot = this.#homeOf(hash);
    while (this.#indexAt(slot) !== 0) slot = (slot + 1) % this.slots;
    this.#view.setUint32(slot * SLOT_BYTES, hash, true);
    this.#view.setFloat64(slot * SLOT_BYTES + INDEX_AT, index, true);
    this.#used += 1;
  }

  find(hash: number): readonly number[] {
    let found = NONE;
    for (let slot = this.#homeOf(hash); this.#indexAt(slot) !== 0; slot = (slot + 1) % this.slots) {
      if (this.#hashAt(slot) === hash)
        found = [...found, this.#indexAt(slot)].sort((one, other) => other - one);
    }
    return found;
  }

  forEachAfter(expiredThrough: number, visit: (hash: number, index: number) => void): void {
    for (let slot = 0; slot < this.slots; slot += 1) {
      const index = this.#indexAt(slot);
      if (index > expiredThrough) visit(this.#hashAt(slot), index);
    }
  }

  /** Slots are in the order of their hashes, so a rebuild writes its memory in sequence. */
  #homeOf(hash: number): number {
    return Math.floor((hash / HASHES) * this.slots);
  }

  #hashAt(slot: number): number {
    return this.#view.getUint32(slot * SLOT_BYTES, true);
  }

  #indexAt(slot: number): number {
    return this.#view.getFloat64(slot * SLOT_BYTES + INDEX_AT, true);
  }
}
