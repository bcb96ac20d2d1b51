// Finds the log index of a key's receipt. On disk, an index by hash would dirty a random page for each key. So this one is in memory,
// outside the heap, and is built again at each start. It holds only a part of each hash, and a match must be checked on disk.

import { keyWord } from "./tag.js";

/** Each shard is an open-addressing table that grows by itself, so that no step holds the event loop for long. */
const SHARDS = 256;
/** A slot has the hash, and the low and high half of the index, which is 0 if the slot is empty. */
const SLOT_WORDS = 3;
const MIN_SLOTS = 8;
const MAX_LOAD = 0.75;
const WORD = 2 ** 32;
const NONE: readonly number[] = [];

export class KeyIndex {
  readonly #shards = new Map<number, Shard>();

  /** @param expiredThrough the receipts up to this index are gone, so their slots can be used again */
  add(tag: Uint8Array, index: number, expiredThrough: number): void {
    const id = keyWord(tag, 1) % SHARDS;
    let shard = this.#shards.get(id);
    if (shard === undefined || shard.isFull) {
      shard = shard?.rebuilt(expiredThrough) ?? new Shard(MIN_SLOTS);
      this.#shards.set(id, shard);
    }
    shard.add(keyWord(tag, 0), index);
  }

  /** Returns the indexes at which the key may have a receipt, the latest first. */
  candidates(tag: Uint8Array): readonly number[] {
    return this.#shards.get(keyWord(tag, 1) % SHARDS)?.find(keyWord(tag, 0)) ?? NONE;
  }

  clear(): void {
    this.#shards.clear();
  }
}

class Shard {
  readonly #words: Uint32Array;
  #used = 0;

  constructor(private readonly slots: number) {
    this.#words = new Uint32Array(slots * SLOT_WORDS);
  }

  get isFull(): boolean {
    return this.#used >= this.slots * MAX_LOAD;
  }

  add(hash: number, index: number): void {
    let slot = this.#homeOf(hash);
    while (this.#indexAt(slot) !== 0) slot = (slot + 1) % this.slots;
    this.#words[slot * SLOT_WORDS] = hash;
    this.#words[slot * SLOT_WORDS + 1] = index % WORD;
    this.#words[slot * SLOT_WORDS + 2] = Math.floor(index / WORD);
    this.#used += 1;
  }

  find(hash: number): readonly number[] {
    let found = NONE;
    for (let slot = this.#homeOf(hash); this.#indexAt(slot) !== 0; slot = (slot + 1) % this.slots) {
      if (this.#words[slot * SLOT_WORDS] === hash)
        found = [...found, this.#indexAt(slot)].sort((one, other) => other - one);
    }
    return found;
  }

  /** Returns a copy without the expired slots, which is half full. */
  rebuilt(expiredThrough: number): Shard {
    let live = 0;
    for (let slot = 0; slot < this.slots; slot += 1) if (this.#indexAt(slot) > expiredThrough) live += 1;
    const shard = new Shard(MIN_SLOTS + 2 * live);
    for (let slot = 0; slot < this.slots; slot += 1) {
      const index = this.#indexAt(slot);
      if (index > expiredThrough) shard.add(this.#words[slot * SLOT_WORDS] ?? 0, index);
    }
    return shard;
  }

  /** Slots are in the order of their hashes, so a rebuild writes its memory in sequence. */
  #homeOf(hash: number): number {
    return Math.floor((hash / WORD) * this.slots);
  }

  #indexAt(slot: number): number {
    const at = slot * SLOT_WORDS;
    return (this.#words[at + 1] ?? 0) + (this.#words[at + 2] ?? 0) * WORD;
  }
}
