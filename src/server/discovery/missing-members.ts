// Calls the addresses of the members that are silent, so that an empty node there hears of the cluster, and this node hears of
// the lost folder.

import type { NodeId } from "../../raft/core/types.js";
import type { Sighting } from "./forming.js";
import type { DiscoveringNode } from "./ports.js";

export class MissingMembers {
  readonly #inFlight = new Set<NodeId>();
  /** The members at whose address a node without data has responded. */
  readonly #emptied = new Set<NodeId>();

  constructor(
    private readonly node: Pick<
      DiscoveringNode,
      "id" | "isLeader" | "leaderAddress" | "membership" | "isActive"
    >,
    private readonly visit: (address: string) => Promise<Sighting>,
  ) {}

  /** Starts the calls without waiting, so that a slow one delays no other. Returns the addresses that were found emptied before. */
  call(): readonly string[] {
    const { node } = this;
    // A follower cannot tell who is silent, and leaves that to its leader.
    const isMissing = (id: NodeId): boolean =>
      node.isLeader ? !node.isActive(id) : id !== node.id && node.leaderAddress === undefined;
    const missing = new Map([...node.membership.addresses].filter(([id]) => isMissing(id)));
    for (const id of this.#emptied) if (!missing.has(id)) this.#emptied.delete(id);
    for (const [id, address] of missing) if (!this.#inFlight.has(id)) void this.#callMember(id, address);
    return [...missing].flatMap(([id, address]) => (this.#emptied.has(id) ? address : []));
  }

  async #callMember(id: NodeId, address: string): Promise<void> {
    this.#inFlight.add(id);
    const { node: found } = await this.visit(address);
    this.#inFlight.delete(id);
    if (found !== undefined && found.id !== id && !found.hasData) this.#emptied.add(id);
    else this.#emptied.delete(id);
  }
}
