// The partitions of each broker, in memory. The store derives them from its topics.

import type { Topic } from "./gen/placement_pb.ts";

export class Assignments {
  readonly #byBroker = new Map<number, Set<string>>();
  /** Every stream asks after each write, and most writes do not concern its broker. */
  readonly #sorted = new Map<number, string[]>();

  /** Returns the same array until the broker's partitions change. */
  of(id: number): string[] {
    const partitions = this.#byBroker.get(id);
    if (partitions === undefined) return [];
    const sorted = this.#sorted.get(id) ?? [...partitions].sort();
    this.#sorted.set(id, sorted);
    return sorted;
  }

  add({ name, brokers }: Topic): void {
    for (const [partition, id] of brokers.entries()) {
      this.#byBroker.set(id, (this.#byBroker.get(id) ?? new Set<string>()).add(`${name}/${partition}`));
      this.#sorted.delete(id);
    }
  }

  replace(topics: Iterable<Topic>): void {
    this.#byBroker.clear();
    for (const topic of topics) this.add(topic);
  }
}
