// Starts a new group's first election as soon as every member has reported that it is new too. The election timeout only serves to
// discover an existing group, and no member is left that could belong to one. If a member is missing, the timeout applies.

import { givenId } from "../../core/input/given-id.js";
import type { RawNode } from "../../core/raw-node.js";
import type { LogIndex, NodeId } from "../../core/types.js";
import type { InternalOptions } from "../internal-options.js";
import { BOOTSTRAP_INDEX, BOOTSTRAP_TERM, memberIds } from "../membership/membership.js";
import type { Peers } from "../membership/peers.js";

export class FirstElection {
  /** The members that have not reported yet. Only the candidate tracks them. */
  #missing: Set<NodeId> | undefined;

  constructor(
    private readonly node: RawNode,
    private readonly peers: Pick<Peers, "membership">,
    private readonly preferredLeader: InternalOptions["preferredLeader"],
    private readonly beginning: NonNullable<InternalOptions["beginning"]> = {
      index: BOOTSTRAP_INDEX,
      currentTerm: BOOTSTRAP_TERM,
    },
  ) {}

  /** Whether this replica, and one whose log ends at this index, have had no entry. */
  areNew(lastIndex: LogIndex): boolean {
    const { index } = this.beginning;
    return lastIndex === index && this.node.raft.log.lastIndex() === index && this.node.snap() === undefined;
  }

  /** All members choose the same voter, so that the vote does not split. */
  get candidate(): NodeId | undefined {
    const { voters } = this.peers.membership;
    return givenId(this.preferredLeader?.(voters)) ?? voters[0];
  }

  /** Records that a peer has this replica's bootstrap id, and that neither has an entry. */
  reportedNew(peer: NodeId): void {
    const { id, term } = this.node.raft;
    if (id !== this.candidate || term !== this.beginning.currentTerm) return;
    this.#missing ??= new Set(memberIds(this.peers.membership).filter((member) => member !== id));
    if (this.#missing.delete(peer) && this.#missing.size === 0) this.node.campaign();
  }
}

/** The only voter has no leader to wait for. A new one still waits, because it may belong to a group that exists already. */
export function campaignIfSoleVoter(node: RawNode): void {
  const { id, tracker, log } = node.raft;
  if (tracker.isSingleton() && tracker.isVoter(id) && log.lastIndex() > BOOTSTRAP_INDEX) node.campaign();
}
