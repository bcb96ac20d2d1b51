// Tracks which nodes of a test network can reach each other.

import type { NodeId } from "../raft/core/types.js";

export class Partitions {
  readonly #isolated = new Set<NodeId>();
  #groups: readonly (readonly NodeId[])[] = [];

  isolate(id: NodeId): void {
    this.#isolated.add(id);
  }

  /** Replaces the previous split. Nodes that are not listed form one more group. */
  split(groups: readonly (readonly NodeId[])[]): void {
    const repeated = groups.flat().find((id, at, ids) => ids.indexOf(id) !== at);
    if (repeated !== undefined) throw new RangeError(`node ${repeated} is listed twice in the partition`);
    this.#groups = groups;
  }

  heal(): void {
    this.#isolated.clear();
    this.#groups = [];
  }

  connects(from: NodeId, to: NodeId): boolean {
    if (this.#isolated.has(from) || this.#isolated.has(to)) return false;
    return this.#groups.every((group) => group.includes(from) === group.includes(to));
  }
}
