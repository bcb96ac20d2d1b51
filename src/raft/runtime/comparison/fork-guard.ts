// Detects a fork: this replica has committed another entry than its leader has at the same index. Raft rules that out, unless the
// folders were restored from copies of different moments. The core assumes that committed entries match, so it would acknowledge
// entries that it does not have, and serve reads from the wrong history.

import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import type { Logger } from "../../../util/logger.js";
import { snapshotPosition } from "../../core/messages.js";
import { lacksJump } from "../../core/raft/election/jump.js";
import type { RawNode } from "../../core/raw-node.js";
import { type LogIndex, minOf, type Term } from "../../core/types.js";
import { BOOTSTRAP_INDEX, isMember } from "../membership/membership.js";
import type { Peers } from "../membership/peers.js";
import type { MessageHooks } from "../message-hooks.js";
import { asksForVote } from "../message-kinds.js";
import type { Standing } from "./standing.js";

export interface ForkGuardParts {
  readonly node: RawNode;
  readonly peers: Pick<Peers, "membership">;
  readonly standing: Pick<Standing, "isForked" | "forked" | "rejoined">;
  readonly logger: Logger;
}

export class ForkGuard implements MessageHooks {
  /** The commit index when the fork was detected, or at the start. A forked log cannot get beyond it. */
  #stuckAt: LogIndex;
  #hasWarned = false;

  constructor(private readonly parts: ForkGuardParts) {
    this.#stuckAt = parts.node.raft.log.committed;
  }

  /** Whether the core may step the message. */
  accepts(message: Message): boolean {
    const { node, peers, standing, logger } = this.parts;
    // A deposed leader may well have other entries.
    if (message.term < node.raft.term) return true;
    if (asksForVote(message)) return !this.#wouldFork(message);
    // A read index is normally an entry of the leader's term. A mismatch only delays the read: the next append gives proof.
    if (message.msgType === MessageType.MsgReadIndexResp)
      return !this.#conflicts(message.index, message.term);
    const index = this.#firstConflict(message);
    if (index === undefined) return true;
    // Only two committed entries prove a fork. The sender may be deposed although its term is this replica's, because a pre-vote
    // can bring a later leader's commit index without its term.
    if (message.msgType === MessageType.MsgAppend && message.commit < index) return false;
    if (isMember(peers.membership, message.from)) {
      this.#stuckAt = node.raft.log.committed;
      standing.forked(index, message.from);
    } else if (!this.#hasWarned) {
      this.#hasWarned = true;
      logger.warn(
        { from: message.from.toString(), index, needsAction: true },
        "ignored a leader that is not a known member: its log differs from the entries that this node has committed. If it leads " +
          "this node's cluster, replace this node, but keep its folder, which may have the only copy of some writes " +
          "(docs/operate/diverged-replicas.md, Two histories)",
      );
    }
    return false;
  }

  /** Ends the fork once a leader has continued this replica's log, as after a recovery of its folder. */
  review(): void {
    const { node, standing } = this.parts;
    if (standing.isForked && node.raft.log.applied > this.#stuckAt) standing.rejoined();
  }

  /** A jump records its index as that of the membership, which is only known here once the state machine has restored it. */
  #wouldFork(request: Message): boolean {
    const { raft } = this.parts.node;
    const { pendingJumps, index } = this.parts.peers.membership;
    const { committed } = raft.log;
    return lacksJump(raft, request, pendingJumps === undefined ? minOf(index, committed) : committed);
  }

  #firstConflict(message: Message): LogIndex | undefined {
    const { committed } = this.parts.node.raft.log;
    if (message.msgType === MessageType.MsgSnapshot && message.snapshot !== undefined) {
      const { index, term } = snapshotPosition(message.snapshot);
      // A later snapshot replaces the log and the state, which repairs the replica.
      return index < committed && this.#conflicts(index, term) ? index : undefined;
    }
    if (message.msgType !== MessageType.MsgAppend || message.index > committed) return undefined;
    if (this.#conflicts(message.index, message.logTerm)) return message.index;
    if (message.index === committed) return undefined;
    return message.entries.find(({ index, term }) => this.#conflicts(index, term))?.index;
  }

  /** Whether this replica has committed an entry of another term at this index. */
  #conflicts(index: LogIndex, term: Term): boolean {
    const { log } = this.parts.node.raft;
    if (index > log.committed || index <= BOOTSTRAP_INDEX) return false;
    const own = log.maybeTerm(index);
    // Terms never decrease along a log, so a compacted entry has at most the term of the oldest one that is known.
    return own === undefined ? term > log.term(log.firstIndex() - 1n) : own !== term;
  }
}
