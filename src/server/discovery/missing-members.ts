// Calls the addresses of the members that do not respond. If a member has lost its folder, an empty node runs there. The call tells
// that node that a cluster exists, so that it forms no other, and tells this node that the folder is lost.

import type { NodeId } from "../../raft/core/types.js";
import type { DiscoveringNode, Visit } from "./ports.js";

export class MissingMembers {
  readonly #inFlight = new Set<NodeId>();
  /** The members at whose address a node without data has responded. */
  readonly #emptied = new Set<NodeId>();

  constructor(
    private readonly node: Pick<
      DiscoveringNode,
      "id" | "isLeader" | "leaderAddress" | "membership" | "internals"
    >,
    private readonly visit: Visit,
  ) {}

  /** Does not wait for the calls, so a slow one delays no other. Returns the addresses where earlier calls met an empty node. */
  call(): readonly string[] {
    const { node } = this;
    // Only a leader hears from every member. Any other node calls nobody while it has a leader, and all members while it has none.
    const isMissing = (id: NodeId): boolean =>
      node.isLeader ? !node.internals.isActive(id) : id !== node.id && node.leaderAddress === undefined;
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
