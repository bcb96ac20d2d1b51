// What the runtimes of a group say to each other about sleep: in the context of heartbeats and their answers, which holds
// 8 bytes, the token of a read, or nothing. The core knows nothing of it, and sends the context of a heartbeat back.

import type { NodeId } from "../../core/types.js";
import type { Message } from "../../gen/eraftpb_pb.js";

/** Of the token of a read (`encodeToken`). */
const TOKEN_BYTES = 8;
const ROUND_BYTES = 4;
const SLEEP_REQUEST = 2;
const ASLEEP = 3;

/** In the answer to a heartbeat: this member has nothing to do, and knows how to sleep. */
export const READY = Uint8Array.of(1);
/**
 * In an answer to no heartbeat: this member is awake, and has not heard from a leader. Its sender does not lead its term, and
 * never will.
 */
export const WAKE_UP = Uint8Array.of(4);
/** In a response to no heartbeat: this member announces its bootstrap id. Peers that have another one respond. */
export const INTRODUCTION = Uint8Array.of(5);
export const INTRODUCTION_RESPONSE = Uint8Array.of(6);

/** What the leader says with its last heartbeats: sleep, and answer so. */
export interface SleepRequest {
  /** Answers to an earlier one do not count: their sender may have been awake since. */
  readonly round: number;
  /** The node that is to campaign when the leader is lost. */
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

/** The round in which the sender fell asleep. */
export function readAsleep({ context }: Message): number | undefined {
  if (context.length !== 1 + ROUND_BYTES || context[0] !== ASLEEP) return undefined;
  return new DataView(context.buffer, context.byteOffset, context.length).getUint32(1);
}

export function says({ context }: Message, mark: typeof READY): boolean {
  return context.length === 1 && context[0] === mark[0];
}

/** Its context is the business of the cores. */
export function confirmsRead({ context }: Message): boolean {
  return context.length === TOKEN_BYTES;
}
