// The addresses of nodes. They come from the memberships of all groups or, for a node in none of them, from the node's own
// requests.

import type { NodeId } from "../../core/types.js";

export type Addresses = ReadonlyMap<NodeId, string>;

export class AddressBook {
  /**
   * The number of groups that list each address of a node. A node usually has one address, but while it moves, groups learn of
   * that one at a time. The last address is used.
   */
  readonly #named = new Map<NodeId, Map<string, number>>();
  /** In the order in which they were learned. */
  readonly #learned = new Map<NodeId, string>();

  constructor(private readonly maxLearned: number) {}

  /** The members of all groups. */
  get members(): Iterable<NodeId> {
    return this.#named.keys();
  }

  addressOf(id: NodeId): string | undefined {
    const named = this.#named.get(id);
    return named === undefined ? this.#learned.get(id) : lastOf(named);
  }

  /** Replaces the members of one group. */
  replace(before: Addresses, after: Addresses): void {
    for (const [id, address] of after) if (before.get(id) !== address) this.#add(id, address);
    for (const [id, address] of before) if (after.get(id) !== address) this.#remove(id, address);
  }

  /** Records the address that a node advertises. Returns the node whose address was evicted for it, if any. */
  learn(id: NodeId, address: string): NodeId | undefined {
    const named = this.#named.get(id);
    const groups = named?.get(address);
    if (named !== undefined) {
      // If groups disagree, prefer the address that the node itself advertises.
      if (groups !== undefined && named.size > 1) moveToEnd(named, address, groups);
      return undefined;
    }
    if (this.#learned.get(id) === address) return undefined;
    moveToEnd(this.#learned, id, address);
    if (this.#learned.size <= this.maxLearned) return undefined;
    const [oldest] = this.#learned.keys();
    if (oldest !== undefined) this.#learned.delete(oldest);
    return oldest;
  }

  #add(id: NodeId, address: string): void {
    this.#learned.delete(id);
    const named = this.#named.get(id) ?? new Map<string, number>();
    this.#named.set(id, named);
    named.set(address, (named.get(address) ?? 0) + 1);
  }

  #remove(id: NodeId, address: string): void {
    const named = this.#named.get(id);
    const groups = named?.get(address) ?? 0;
    if (groups > 1) named?.set(address, groups - 1);
    else named?.delete(address);
    if (named?.size === 0) this.#named.delete(id);
  }
}

function moveToEnd<Key, Value>(map: Map<Key, Value>, key: Key, value: Value): void {
  map.delete(key);
  map.set(key, value);
}

function lastOf(named: ReadonlyMap<string, number>): string | undefined {
  let last: string | undefined;
  for (const address of named.keys()) last = address;
  return last;
}
