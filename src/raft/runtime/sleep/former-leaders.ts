// Remembers the leaders that a follower has lost. One that was only paused or cut off may still sleep as the leader of its term.
// Its successor may be unable to reach it, so each follower tells it the current term when it returns.

import { leaderOf } from "../../core/raft/state.js";
import type { RawNode } from "../../core/raw-node.js";
import type { NodeId } from "../../core/types.js";
import type { PeerLiveness } from "../ports.js";

const NONE: readonly NodeId[] = [];

export class FormerLeaders {
  #lost = NONE;

  constructor(
    private readonly parts: { readonly node: RawNode; readonly liveness: Pick<PeerLiveness, "isAlive"> },
  ) {}

  add(id: NodeId): void {
    if (!this.#lost.includes(id)) this.#lost = [...this.#lost, id];
  }

  /** Those that this node has yet to tell. A leader reaches them with its heartbeats, and a candidate with its requests. */
  get returned(): readonly NodeId[] {
    const { node, liveness } = this.parts;
    if (this.#lost.length === 0 || node.raft.role.kind !== "follower") return NONE;
    return this.#lost.filter((id) => id !== leaderOf(node.raft) && liveness.isAlive(id));
  }

  forget(ids: readonly NodeId[]): void {
    if (this.#lost.length > 0) this.#lost = this.#lost.filter((id) => !ids.includes(id));
  }
}
