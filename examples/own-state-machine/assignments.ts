// The partitions of each broker, in memory. The store derives them from its topics, and streams wait here for changes.

import { EventEmitter, once } from "node:events";
import type { Topic } from "./gen/placement_pb.ts";

export class Assignments {
  readonly #byBroker = new Map<number, Set<string>>();
  readonly #changes = new EventEmitter().setMaxListeners(0);

  of(id: number): string[] {
    return [...(this.#byBroker.get(id) ?? [])].sort();
  }

  /** Resolves at the broker's next change, or after `maxMs`. */
  async nextChange(id: number, maxMs: number): Promise<void> {
    const timeout = new AbortController();
    const timer = setTimeout(() => timeout.abort(), maxMs);
    await once(this.#changes, String(id), { signal: timeout.signal }).catch(() => {});
    clearTimeout(timer);
  }

  add({ name, brokers }: Topic): void {
    for (const [partition, id] of brokers.entries()) {
      this.#byBroker.set(id, (this.#byBroker.get(id) ?? new Set<string>()).add(`${name}/${partition}`));
      this.#changes.emit(String(id));
    }
  }

  replace(topics: Iterable<Topic>): void {
    this.#byBroker.clear();
    for (const topic of topics) this.add(topic);
  }
}
