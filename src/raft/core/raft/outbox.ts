// Holds all outgoing messages. Only this file sets the sender and term, and decides when a message may be sent:
//
// - After persisting: messages that promise that something is on this node's disk. These are votes, vote requests (the candidate
//   has voted for itself) and append responses. If one were sent early, a crash could make the node vote twice in a term or lose
//   an entry that the leader has counted.
// - Immediately: all others. A leader may send entries before it has persisted them, because it counts itself only once they are
//   durable (thesis §10.2.1). A heartbeat response promises nothing durable, so a slow disk neither makes a follower look dead
//   nor delays reads. A leader's term and vote are durable before it leads, because its own vote counts only then.

import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import { InvariantViolation, invariant } from "../errors.js";
import { NO_NODE, type NodeId, type Term } from "../types.js";

/** A MsgAppend that is still in the outbox, so more entries can be added to it. */
export interface OpenAppend {
  readonly message: Message;
  /** The encoded size of its entries. */
  bytes: number;
}

export class Outbox {
  #immediate: Message[] = [];
  readonly #openAppends = new Map<NodeId, OpenAppend>();
  #persisted: Message[] = [];
  /** The term of this node's vote for itself, which counts once the hard state that holds it is durable. */
  #selfVote: Term | undefined;

  /** Whether no message is waiting. A pending self-vote is not checked, because it always comes with a hard state change. */
  get isEmpty(): boolean {
    return this.#immediate.length === 0 && this.#persisted.length === 0;
  }

  get hasImmediate(): boolean {
    return this.#immediate.length > 0;
  }

  /** Returns the last append to this peer that is still in the outbox. `batchAppend` adds entries to it. */
  openAppend(to: NodeId): OpenAppend | undefined {
    return this.#openAppends.get(to);
  }

  keepOpen(append: OpenAppend): void {
    this.#openAppends.set(append.message.to, append);
  }

  push(message: Message): void {
    (mustBePersistedFirst(message.msgType) ? this.#persisted : this.#immediate).push(message);
  }

  takeImmediate(): Message[] {
    const taken = this.#immediate;
    this.#immediate = [];
    // The embedder owns these messages from now on.
    if (this.#openAppends.size > 0) this.#openAppends.clear();
    return taken;
  }

  takePersisted(): Message[] {
    const taken = this.#persisted;
    this.#persisted = [];
    return taken;
  }

  voteForSelf(term: Term): void {
    this.#selfVote = term;
  }

  takeSelfVote(): Term | undefined {
    const term = this.#selfVote;
    this.#selfVote = undefined;
    return term;
  }
}

/** Whether a message may be sent only after the state that it reports is durable. */
function mustBePersistedFirst(msgType: MessageType): boolean {
  return (
    msgType === MessageType.MsgRequestVote ||
    msgType === MessageType.MsgRequestVoteResponse ||
    msgType === MessageType.MsgAppendResponse
  );
}

/** The part of `RaftState` that sending needs. */
interface Sender {
  readonly id: NodeId;
  readonly term: Term;
  readonly outbox: Outbox;
}

/** Sets a message's sender and term, and queues it. raft-rs: `RaftCore::send`. */
export function send(raft: Sender, message: Message): void {
  // A forwarded request keeps its original sender, so that the response goes there.
  if (message.from === NO_NODE) message.from = raft.id;
  if (message.to === raft.id || message.to === NO_NODE) {
    throw new InvariantViolation(
      `a message of type ${MessageType[message.msgType]} is addressed to ${message.to}`,
    );
  }
  switch (message.msgType) {
    case MessageType.MsgRequestVote:
    case MessageType.MsgRequestVoteResponse:
    case MessageType.MsgRequestPreVote:
    case MessageType.MsgRequestPreVoteResponse:
      // The caller sets the term, because a pre-vote is for a term that this node has not entered.
      invariant(message.term !== 0n, () => `${MessageType[message.msgType]} needs a term`);
      break;
    case MessageType.MsgPropose:
    case MessageType.MsgReadIndex:
      // These requests have no term: whichever node leads when they arrive handles them.
      message.term = 0n;
      break;
    default:
      message.term = raft.term;
  }
  raft.outbox.push(message);
}
