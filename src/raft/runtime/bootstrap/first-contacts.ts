// Keeps an empty group from electing its first leader until every voter has responded once. A voter that is down may have the data
// of an earlier cluster, as after a longer list of members was given to all nodes, and the empty ones would form a second one.
//
// The replica campaigns as usual, so that it needs no message of its own, and ignores the votes until it has heard from all voters.

import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import type { NodeId } from "../../core/types.js";
import { nodesNamed } from "../../remedies/nodes-named.js";
import { isVoter } from "../membership/membership.js";
import type { Peers } from "../membership/peers.js";
import type { NodeContext } from "../node-context.js";

/** The nodes of a new cluster seldom start at the same moment. */
const WARNING_TIMEOUTS = 5;

export interface FirstContactsParts {
  readonly id: NodeId;
  readonly peers: Pick<Peers, "membership">;
  readonly electionTimeoutMs: number;
}

export class FirstContacts {
  readonly #met = new Set<NodeId>();
  #warnAtMs: number;

  constructor(
    private readonly context: Pick<NodeContext, "clock" | "logger">,
    private readonly parts: FirstContactsParts,
  ) {
    this.#warnAtMs = context.clock.nowMs() + WARNING_TIMEOUTS * parts.electionTimeoutMs;
  }

  /** Names the voters that have not responded yet, if any. */
  get waitingFor(): string | undefined {
    const { id, peers } = this.parts;
    const missing = peers.membership.voters.filter((voter) => voter !== id && !this.#met.has(voter));
    if (missing.length === 0 || !isVoter(peers.membership, id)) return undefined;
    return `a new cluster forms only when all of its voters have started, because a missing one may have data: start ${nodesNamed(missing)}`;
  }

  /** Records that the peer has no data that this group would lack. */
  met(peer: NodeId): void {
    if (isVoter(this.parts.peers.membership, peer)) this.#met.add(peer);
  }

  /** Whether the core may step the message. */
  accepts(message: Message): boolean {
    if (!grantsVote(message)) return true;
    // This also counts a voter that waits to be added, or that does not know bootstrap ids. It votes for no shorter log than its own.
    this.met(message.from);
    const { waitingFor } = this;
    if (waitingFor === undefined) return true;
    if (this.context.clock.nowMs() >= this.#warnAtMs) {
      this.#warnAtMs = Number.POSITIVE_INFINITY;
      this.context.logger.warn({ needsAction: true }, waitingFor);
    }
    return false;
  }
}

function grantsVote({ msgType, reject }: Message): boolean {
  const isResponse =
    msgType === MessageType.MsgRequestVoteResponse || msgType === MessageType.MsgRequestPreVoteResponse;
  return isResponse && !reject;
}
