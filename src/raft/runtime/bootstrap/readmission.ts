// Lets a replica return to a process that has deleted an earlier one of the same group. Both have one id, and members with an
// outdated membership may still count on the old one's log. See docs/internals/decisions/0026.

import { create } from "@bufbuild/protobuf";
import { type HardState, type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import {
  type MembershipRecord,
  MembershipRecordSchema,
  type Tombstone,
} from "../../../gen/records/raft_pb.js";
import { newHardState, snapshotPosition } from "../../core/messages.js";
import { hasPendingConfChange } from "../../core/raft/membership/proposed-changes.js";
import type { RawNode } from "../../core/raw-node.js";
import type { LogIndex, NodeId, Term } from "../../core/types.js";
import type { Peers } from "../membership/peers.js";
import type { MessageHooks } from "../message-hooks.js";
import { asksForVote, isLeaderMessage, termNotice } from "../message-kinds.js";
import type { DurableLog } from "../ports/log.js";

/** A leader's statement that the receiver is a learner with no known progress, as of a committed entry of the leader's term. */
export interface Invitation {
  readonly leader: NodeId;
  readonly term: Term;
  readonly index: LogIndex;
  readonly bootstrapId: bigint | undefined;
}

/** The initial log of a returning replica. */
export interface ReturningLog {
  readonly hardState: HardState;
  readonly membership: MembershipRecord;
}

/** An invitation is a heartbeat with an `index`, a field that Raft leaves unused there. */
export function readInvitation({
  msgType,
  from,
  term,
  index,
  commit,
  bootstrapId,
}: Message): Invitation | undefined {
  if (msgType !== MessageType.MsgHeartbeat || index === 0n || commit !== 0n) return undefined;
  return { leader: from, term, index, bootstrapId };
}

/** Returns undefined if the invitation is older than the deleted replica's log, which means that it is from a deposed leader. */
export function acceptInvitation(invitation: Invitation, old: Tombstone): ReturningLog | undefined {
  const { leader, term, index, bootstrapId } = invitation;
  const isOutdated = term < old.lastTerm || (term === old.lastTerm && index < old.lastIndex);
  const isUnrelated =
    bootstrapId !== undefined && old.bootstrapId !== undefined && bootstrapId !== old.bootstrapId;
  if (isOutdated && !isUnrelated) return undefined;
  return {
    hardState: old.term > term ? newHardState(old.term, old.vote, 0n) : newHardState(term, leader, 0n),
    membership: create(MembershipRecordSchema, { awaitedIndex: index }),
  };
}

export interface ReadmissionParts {
  readonly id: NodeId;
  readonly node: RawNode;
  readonly log: Pick<DurableLog, "membership">;
  readonly peers: Pick<Peers, "membership" | "predatesReturn">;
  readonly send: (messages: readonly Message[]) => void;
}

export class Readmission implements MessageHooks {
  constructor(private readonly parts: ReadmissionParts) {}

  /** A returning replica has no vote until it has a snapshot that is at least as recent as its invitation. */
  accepts(message: Message): boolean {
    const awaited = this.#awaitedIndex;
    if (awaited === undefined) return true;
    const { id, node, send } = this.parts;
    const { term } = node.raft;
    // This replica inherited a higher term and never campaigns, so the leader might not learn of that term otherwise.
    if (isLeaderMessage(message) && message.term < term) send([termNotice(id, message.from, term)]);
    if (message.snapshot !== undefined) return snapshotPosition(message.snapshot).index >= awaited;
    return !asksForVote(message);
  }

  /** Writes a leader's invitations, and a returning replica's requests for a snapshot, into outgoing messages. */
  mark(messages: readonly Message[]): void {
    for (const message of messages) {
      if (message.msgType === MessageType.MsgHeartbeat && this.#invites(message)) {
        message.index = this.parts.node.raft.log.committed;
        message.commit = 0n;
      } else if (message.msgType === MessageType.MsgAppendResponse && message.reject) {
        message.requestSnapshot = this.#awaitedIndex ?? message.requestSnapshot;
      }
    }
  }

  get #awaitedIndex(): LogIndex | undefined {
    const { node, log } = this.parts;
    return node.raft.log.lastIndex() === 0n ? log.membership.awaitedIndex : undefined;
  }

  /** A pending change might make the learner a voter, and may have done so for other members already. */
  #invites({ to, term, commit }: Message): boolean {
    // The commit index of a heartbeat does not exceed what the receiver has acknowledged.
    if (commit !== 0n && !this.parts.peers.predatesReturn(to, commit)) return false;
    const { raft } = this.parts.node;
    const { role, log } = raft;
    if (role.kind !== "leader" || term !== raft.term || hasPendingConfChange(raft, role)) return false;
    return log.maybeTerm(log.committed) === term && this.parts.peers.membership.learners.includes(to);
  }
}
