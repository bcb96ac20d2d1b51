// An immutable set of node ids that always iterates in id order, so that it can be shared and cached.

import { type NodeId, sortedIds } from "../types.js";

export class NodeIdSet implements Iterable<NodeId> {
  /** Ascending, without duplicates, frozen. */
  readonly #ids: readonly NodeId[];

  constructor(ids: Iterable<NodeId> = []) {
    this.#ids = Object.freeze(sortedIds(new Set(ids)));
  }

  get size(): number {
    return this.#ids.length;
  }

  /** Returns the ids in ascending order. The array is frozen. */
  ids(): readonly NodeId[] {
    return this.#ids;
  }

  has(id: NodeId): boolean {
    const ids = this.#ids;
    let low = 0;
    let high = ids.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const candidate = ids[middle];
      if (candidate === id) return true;
      if (candidate !== undefined && candidate < id) low = middle + 1;
      else high = middle;
    }
    return false;
  }

  [Symbol.iterator](): IterableIterator<NodeId> {
    return this.#ids[Symbol.iterator]();
  }
}
