// The signals that the runtimes of a group exchange in fields that Raft leaves unused. The core knows nothing of them. They are part of
// the wire format: proto/eraftpb.proto and docs/internals/signals.md list them, and the last release must keep understanding them.

import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { type Message, MessageType } from "../../gen/eraftpb_pb.js";
import { type ComparisonSignal, ComparisonSignalSchema } from "../../gen/records/raft_pb.js";
import { newMessage } from "../core/messages.js";
import type { LogIndex, NodeId } from "../core/types.js";
import { BOOTSTRAP_TERM } from "./membership/membership.js";

// `priority`, `deprecated_priority` and `commit` of a follower's responses, and of heartbeats.

const DECLINES_LEADERSHIP = 1n;

/** Tells the leader that this node should not lead: it is out of space, slow, impaired, cut off from a majority, or about to stop. */
export function markDeclinesLeadership(messages: readonly Message[]): void {
  for (const message of messages) if (respondsToLeader(message)) message.priority = DECLINES_LEADERSHIP;
}

/** Declines leadership only until this node has applied its backlog. */
export function markLagging(messages: readonly Message[], backlog: bigint): void {
  markDeclinesLeadership(messages);
  for (const message of messages) if (respondsToLeader(message)) message.deprecatedPriority = backlog;
}

/** In heartbeats and their responses: says how much of the message's commit index no member is known to have applied. */
export function markApplied(messages: readonly Message[], applied: LogIndex): void {
  for (const message of messages)
    if (reportsApplied(message) && message.commit > applied)
      message.deprecatedPriority = message.commit - applied;
}

/** Returns an index that some member has applied, or 0. A foreign member seems to have applied all that it has committed. */
export function readApplied(message: Message): LogIndex {
  return reportsApplied(message) ? message.commit - message.deprecatedPriority : 0n;
}

function reportsApplied({ msgType, priority }: Message): boolean {
  const isHeartbeat = msgType === MessageType.MsgHeartbeat || msgType === MessageType.MsgHeartbeatResponse;
  return isHeartbeat && priority !== DECLINES_LEADERSHIP;
}

/** Returns how many committed entries the sender has yet to apply, if that is its only reason to decline leadership. */
export function readBacklog({ deprecatedPriority }: Message): bigint | undefined {
  return deprecatedPriority > 0n ? deprecatedPriority : undefined;
}

/** Whether the sender is fit to lead. Undefined if this kind of message does not say. */
export function acceptsLeadership(message: Message): boolean | undefined {
  return respondsToLeader(message) ? message.priority !== DECLINES_LEADERSHIP : undefined;
}

/** While it restores a snapshot, a node reports its applied index as its commit index. `canTakeOver` relies on that. */
export function markRestoring(messages: readonly Message[], applied: LogIndex): void {
  for (const message of messages) if (respondsToLeader(message)) message.commit = applied;
}

function respondsToLeader({ msgType }: Message): boolean {
  return msgType === MessageType.MsgAppendResponse || msgType === MessageType.MsgHeartbeatResponse;
}

// `context` of a MsgAppendResponse.

const DEFERRABLE = Uint8Array.of(1);

/** Tells the leader that no caller waits on this node, so that it may learn of commits later. */
export function markDeferrable(messages: readonly Message[]): void {
  for (const message of messages) {
    if (message.msgType === MessageType.MsgAppendResponse) message.context = DEFERRABLE;
  }
}

export function isMarkedDeferrable(message: Message): boolean {
  return message.msgType === MessageType.MsgAppendResponse && says(message, DEFERRABLE);
}

// `context` of heartbeats and their responses. Eight bytes are the core's read token. Otherwise the first byte names the signal.

const READ_TOKEN_BYTES = 8;
const ROUND_BYTES = 4;
const SLEEP_REQUEST = 2;
const ASLEEP = 3;
const COMPARISON = 7;

/** In a heartbeat response: the sender is idle and able to sleep. */
export const READY = Uint8Array.of(1);
/** In an unsolicited heartbeat response: the sender is awake and has not heard from a leader. It does not lead its term, and never will. */
export const WAKE_UP = Uint8Array.of(4);
/** In an unsolicited heartbeat response: the sender announces its bootstrap id. Peers respond if they have another one, or are new too. */
export const INTRODUCTION = Uint8Array.of(5);
export const INTRODUCTION_RESPONSE = Uint8Array.of(6);

/** The leader's request, in its last heartbeats, that the followers sleep. */
export interface SleepRequest {
  /** Responses to an earlier round do not count, because their sender may have woken since. */
  readonly round: number;
  /** The node that campaigns first if the leader is lost. */
  readonly successor: NodeId;
}

export function encodeSleepRequest({ round, successor }: SleepRequest): Uint8Array {
  const bytes = new Uint8Array(1 + ROUND_BYTES + 8);
  const view = new DataView(bytes.buffer);
  view.setUint8(0, SLEEP_REQUEST);
  view.setUint32(1, round);
  view.setBigUint64(1 + ROUND_BYTES, successor);
  return bytes;
}

export function readSleepRequest({ context }: Message): SleepRequest | undefined {
  if (context.length !== 1 + ROUND_BYTES + 8 || context[0] !== SLEEP_REQUEST) return undefined;
  const view = new DataView(context.buffer, context.byteOffset, context.length);
  return { round: view.getUint32(1), successor: view.getBigUint64(1 + ROUND_BYTES) };
}

export function encodeAsleep(round: number): Uint8Array {
  const bytes = new Uint8Array(1 + ROUND_BYTES);
  const view = new DataView(bytes.buffer);
  view.setUint8(0, ASLEEP);
  view.setUint32(1, round);
  return bytes;
}

/** Returns the round in which the sender fell asleep. */
export function readAsleep({ context }: Message): number | undefined {
  if (context.length !== 1 + ROUND_BYTES || context[0] !== ASLEEP) return undefined;
  return new DataView(context.buffer, context.byteOffset, context.length).getUint32(1);
}

export type ComparisonSignalFields = MessageInitShape<typeof ComparisonSignalSchema>;

/** To other implementations, this is a heartbeat response of a term that never has a leader. */
export function comparisonMessage(from: NodeId, to: NodeId, fields: ComparisonSignalFields): Message {
  const signal = toBinary(ComparisonSignalSchema, create(ComparisonSignalSchema, fields));
  const context = Uint8Array.of(COMPARISON, ...signal);
  return newMessage(MessageType.MsgHeartbeatResponse, to, { from, term: BOOTSTRAP_TERM, context });
}

export function readComparisonSignal({ msgType, term, context }: Message): ComparisonSignal | undefined {
  if (msgType !== MessageType.MsgHeartbeatResponse || term !== BOOTSTRAP_TERM || context[0] !== COMPARISON)
    return undefined;
  try {
    return fromBinary(ComparisonSignalSchema, context.subarray(1));
  } catch {
    return undefined;
  }
}

export function says({ context }: Message, mark: typeof READY): boolean {
  return context.length === 1 && context[0] === mark[0];
}

/** Whether the context is the core's read token, which must not be overwritten. */
export function confirmsRead({ context }: Message): boolean {
  return context.length === READ_TOKEN_BYTES;
}
