// Linearizable reads without writing to the log (thesis §6.4). The leader records its commit index, confirms that it was still
// the leader after the read began, and responds. The requester serves the read once it has applied that index.

import { type Message, MessageType } from "../../../../gen/eraftpb_pb.js";
import { NO_BYTES, newMessage, newNormalEntry } from "../../messages.js";
import { ACCEPTED, dropped, type LogIndex, NO_NODE, type StepOutcome } from "../../types.js";
import { send } from "../outbox.js";
import { broadcastHeartbeat } from "../replication/replication.js";
import {
  emitTrace,
  type FollowerRole,
  hasCommittedInTerm,
  type LeaderRole,
  type RaftState,
} from "../state.js";
import { decodeToken, type ReadRequest } from "./read-queue.js";

/** Returns the input for a read of this node. The bytes are not copied. */
export function readIndexRequest(context: Uint8Array, requestToken: Uint8Array = NO_BYTES): Message {
  const message = newMessage(MessageType.MsgReadIndex, NO_NODE);
  message.entries = [Object.freeze(newNormalEntry(0n, 0n, context, requestToken))];
  return message;
}

/** Handles a read on the leader, from a local client or from a follower. */
export function handleReadIndex(raft: RaftState, leader: LeaderRole, message: Message): StepOutcome {
  const asked = message.entries[0];
  if (asked === undefined) return ignore(raft, message);
  if (leader.reads.size >= raft.settings.maxPendingReads) return dropped("readLimit");
  const request: ReadRequest = { requestToken: asked.context, from: message.from, context: asked.data };
  if (!hasCommittedInTerm(raft)) {
    // Until then, the commit index may lag behind writes that an earlier leader acknowledged. raft-rs drops these reads.
    leader.reads.addEarly(request);
    return ACCEPTED;
  }
  if (isConfirmedByRequest(raft, message)) respond(raft, request, raft.log.committed);
  else confirmLeadership(raft, leader, [request]);
  return ACCEPTED;
}

/**
 * A follower that asks in this term had not voted in a later one when its read began, and neither had this leader. If the two are
 * a quorum, no later leader existed then (decision 0056). The request may be of any age, so it proves nothing for other reads or
 * for the lease.
 */
function isConfirmedByRequest(raft: RaftState, { from, logTerm }: Message): boolean {
  if (!raft.settings.fastFollowerReads || logTerm !== raft.term) return false;
  return raft.tracker.hasQuorum(new Set([raft.id, from]));
}

/** Starts confirming the reads that arrived before the first commit of this term. */
export function releaseEarlyReads(raft: RaftState, leader: LeaderRole): void {
  const early = leader.reads.takeEarly();
  if (early.length > 0) confirmLeadership(raft, leader, early);
}

function confirmLeadership(raft: RaftState, leader: LeaderRole, requests: readonly ReadRequest[]): void {
  const index = raft.log.committed;
  const alone = raft.tracker.isSingleton() && raft.tracker.isVoter(raft.id);
  if (alone || holdsLease(raft, leader)) {
    for (const request of requests) respond(raft, request, index);
    return;
  }
  for (const request of requests) leader.reads.add(request, index);
  broadcastHeartbeat(raft, leader);
}

/**
 * Whether no other leader can have been elected yet. That holds if a quorum acknowledged a heartbeat round sent less than an
 * election timeout ago, because its members reject votes for that long. Two ticks are reserved for rounding on both clocks.
 * raft-rs and etcd do not check this: they serve lease reads for up to another election timeout.
 */
function holdsLease(raft: RaftState, leader: LeaderRole): boolean {
  const { readOnlyOption, checkQuorum, electionTick } = raft.settings;
  if (readOnlyOption !== "leaseBased" || !checkQuorum || leader.leaseForfeited) return false;
  const start = leader.reads.leaseStartTick;
  return start !== undefined && leader.ticks - start < electionTick - 2;
}

/** Records a heartbeat response on the leader, and releases the reads that a quorum has now confirmed. */
export function confirmReads(raft: RaftState, leader: LeaderRole, message: Message): void {
  const token = decodeToken(message.context);
  if (token === undefined) return;
  leader.reads.recordAck(message.from, token);
  releaseConfirmedReads(raft, leader);
}

/** Releases the confirmed reads. Also called when the membership changes, because a smaller quorum may already have responded. */
export function releaseConfirmedReads(raft: RaftState, leader: LeaderRole): void {
  for (const read of leader.reads.takeConfirmed(raft.id, raft.tracker.conf.voters)) {
    respond(raft, read.request, read.index);
  }
}

function respond(raft: RaftState, request: ReadRequest, index: LogIndex): void {
  if (request.from === NO_NODE || request.from === raft.id) {
    raft.readStates.push({ index, requestCtx: request.context, requestToken: request.requestToken });
    return;
  }
  send(
    raft,
    newMessage(MessageType.MsgReadIndexResp, request.from, {
      index,
      entries: [Object.freeze(newNormalEntry(0n, 0n, request.context, request.requestToken))],
    }),
  );
}

/** Forwards a read from a follower to its leader, keeping the original sender. */
export function forwardReadIndex(raft: RaftState, follower: FollowerRole, message: Message): StepOutcome {
  if (follower.leader === NO_NODE) return dropped("noLeader");
  // The leader takes the term for that of `from`, so a node that only relays a request must not state its own.
  const statesTerm = raft.settings.fastFollowerReads && message.from === NO_NODE;
  send(
    raft,
    newMessage(MessageType.MsgReadIndex, follower.leader, {
      from: message.from,
      logTerm: statesTerm ? raft.term : 0n,
      entries: [...message.entries],
    }),
  );
  return ACCEPTED;
}

/** Handles the leader's confirmation of a read on a follower. */
export function handleReadIndexResponse(raft: RaftState, message: Message): StepOutcome {
  const asked = message.entries[0];
  if (asked === undefined || message.entries.length !== 1) return ignore(raft, message);
  raft.readStates.push({ index: message.index, requestCtx: asked.data, requestToken: asked.context });
  // The leader responds only after committing in its own term, so a local entry with that index and term is committed.
  if (raft.log.maybeCommit(message.index, message.term)) {
    emitTrace(raft, { type: "committed", index: message.index });
  }
  return ACCEPTED;
}

function ignore(raft: RaftState, message: Message): StepOutcome {
  emitTrace(raft, {
    type: "messageIgnored",
    msgType: message.msgType,
    from: message.from,
    reason: "malformed",
  });
  return dropped(
    "invalidMessage",
    `${MessageType[message.msgType]} must have one entry, the context of the read`,
  );
}
