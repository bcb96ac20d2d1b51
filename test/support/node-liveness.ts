// A fake of process liveness that all nodes of a test share.

import type { NodeId } from "../../src/raft/core/types.js";
import type { PeerLiveness } from "../../src/raft/runtime/ports/transport.js";
import type { Cancel } from "../../src/util/clock.js";

/** Returns the view of one node. A process gets no liveness information about itself. */
export function seenBy(self: NodeId, liveness: PeerLiveness): PeerLiveness {
  return {
    queue: liveness.queue,
    isAlive: (id) => id !== self && liveness.isAlive(id),
    watch: (listener) =>
      liveness.watch((id, isAlive) => {
        if (id !== self) listener(id, isAlive);
      }),
  };
}

export class TestLiveness implements PeerLiveness {
  readonly #lost = new Set<NodeId>();
  readonly #listeners = new Set<(id: NodeId, isAlive: boolean) => void>();

  isAlive(id: NodeId): boolean {
    return !this.#lost.has(id);
  }

  watch(listener: (id: NodeId, isAlive: boolean) => void): Cancel {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  get isWatched(): boolean {
    return this.#listeners.size > 0;
  }

  lose(id: NodeId): void {
    this.#lost.add(id);
    this.#notify(id, false);
  }

  revive(id: NodeId): void {
    this.#lost.delete(id);
    this.#notify(id, true);
  }

  #notify(id: NodeId, isAlive: boolean): void {
    for (const listener of [...this.#listeners]) listener(id, isAlive);
  }
}
