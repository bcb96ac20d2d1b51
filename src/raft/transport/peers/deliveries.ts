// Encodes the envelopes for one peer, and reports their outcomes: to the groups that had messages in them, to the detectors of dead
// peers, and to the log and the metrics.

import { create } from "@bufbuild/protobuf";
import type { Message } from "../../../gen/eraftpb_pb.js";
import { CallErrorSchema, type GroupRejection } from "../../../gen/service_pb.js";
import { RpcMetrics } from "../../../rpc/dialing/rpc-metrics.js";
import { classifyFailure, type FailureClass } from "../../../rpc/transport-errors.js";
import { connectErrorOf } from "../../../rpc/wire/call-error.js";
import type { Clock } from "../../../util/clock.js";
import type { NodeId } from "../../core/types.js";
import type { Outcome } from "../carriers/carrier.js";
import { isUnknownGroup } from "../group-routing.js";
import { encodeEnvelope, envelopeBytesBound } from "../wire/envelope.js";
import { messageBytesBound } from "../wire/message-size.js";
import { isRemovedError, isWrongParty } from "./admission.js";
import type { Channel } from "./envelope-channel.js";
import type { FailureLog } from "./failure-log.js";
import { type GroupBatch, isHeartbeat, type SendingGroup } from "./group-queues.js";

const MIN_BYTES = 64 * 1024;

export interface DeliveriesOptions {
  readonly to: NodeId;
  readonly clock: Clock;
  readonly failures: FailureLog;
  readonly contact?: PeerContact | undefined;
}

/** Observes the outcomes of envelopes. */
export interface PeerContact {
  responded(): void;
  failed(failure: FailureClass): void;
  /** Someone else may have responded at the peer's address. */
  reachedWrongParty(error: unknown): void;
}

/** What is kept of a group's messages while they are in flight, because they may hold many entries. */
export interface SentPart {
  readonly group: SendingGroup;
  readonly messages: number;
  readonly heartbeats: number;
  readonly bytes: number;
}

/** Receives all parts of an envelope, and those that were lost. Their groups have been notified. */
export type OnSettled = (parts: readonly SentPart[], lost: readonly SentPart[], outcome: Outcome) => void;

const NO_PARTS: readonly SentPart[] = [];

export class Deliveries {
  readonly #options: DeliveriesOptions;
  readonly #pool = new BufferPool();
  readonly metrics: RpcMetrics;
  lostHeartbeats = 0;

  constructor(options: DeliveriesOptions) {
    this.#options = options;
    this.metrics = new RpcMetrics(options.clock);
  }

  /** @param isAwaited the outcome is needed at once */
  send(channel: Channel, batches: readonly GroupBatch[], isAwaited: boolean, onSettled?: OnSettled): void {
    const memory = this.#pool.take(envelopeBytesBound(batches));
    const body = encodeEnvelope(batches, memory);
    const parts = batches.map(partOf);
    this.metrics.begin();
    const settle = (outcome: Outcome): void => {
      // After a failure, the connection may still refer to the memory.
      if (outcome.isDelivered) this.#pool.release(memory);
      const lost = outcome.isDelivered
        ? this.#delivered(parts, body.length, outcome)
        : this.#failed(parts, outcome);
      for (const { heartbeats } of lost) this.lostHeartbeats += heartbeats;
      onSettled?.(parts, lost, outcome);
    };
    channel.send({ memory, body, isAwaited, settle });
  }

  /**
   * Sends one message in its own envelope.
   * @throws the reason why it was lost
   */
  sendAlone(channel: Channel, group: SendingGroup, message: Message): Promise<void> {
    const batch = { group, messages: [message], bytes: messageBytesBound(message) };
    return new Promise((resolve, reject) => {
      this.send(channel, [batch], true, (_, lost, outcome) => {
        if (lost.length === 0) resolve();
        else reject(outcome.isDelivered ? errorOf(outcome.rejected[0]) : outcome.error);
      });
    });
  }

  /** Returns the parts that the peer has rejected. */
  #delivered(
    parts: readonly SentPart[],
    bytes: number,
    { rejected, roundTripMs }: Outcome & { isDelivered: true },
  ): readonly SentPart[] {
    const { failures, contact } = this.#options;
    contact?.responded();
    failures.recovered();
    const lost = rejected.length === 0 ? NO_PARTS : this.#rejectedParts(parts, rejected);
    this.metrics.succeeded(roundTripMs);
    this.metrics.sent(countMessages(parts) - countMessages(lost), bytes);
    return lost;
  }

  #rejectedParts(parts: readonly SentPart[], rejected: readonly GroupRejection[]): readonly SentPart[] {
    // Group 0 alone is rejected by an error of the whole envelope. Other implementations may put anything into their response.
    if (parts.every(({ group }) => group.id === 0n)) return NO_PARTS;
    const { failures, contact, to } = this.#options;
    const rejections = new Map(rejected.map((rejection) => [rejection.groupId, rejection]));
    return parts.filter(({ group }) => {
      if (!rejections.has(group.id)) return false;
      const error = errorOf(rejections.get(group.id));
      if (!isUnknownGroup(error)) failures.record(error);
      if (isWrongParty(error, "group")) contact?.reachedWrongParty(error);
      if (isRemovedError(error)) group.reportRemoved();
      group.reportUnreachable(to);
      return true;
    });
  }

  #failed(parts: readonly SentPart[], { error }: Outcome & { isDelivered: false }): readonly SentPart[] {
    const { failures, contact, to } = this.#options;
    const failure = classifyFailure(error);
    this.metrics.failed(error);
    failures.record(error);
    if (isWrongParty(error, "envelope")) contact?.reachedWrongParty(error);
    else contact?.failed(failure);
    for (const { group } of parts) {
      // Other groups get their own rejections.
      if (group.id === 0n && isRemovedError(error)) group.reportRemoved();
      if (failure !== "stopped") group.reportUnreachable(to);
    }
    return parts;
  }
}

function partOf({ group, messages, bytes }: GroupBatch): SentPart {
  let heartbeats = 0;
  for (const message of messages) if (isHeartbeat(message)) heartbeats += 1;
  return { group, messages: messages.length, heartbeats, bytes };
}

function errorOf(rejection: GroupRejection | undefined): Error {
  return connectErrorOf(rejection?.error ?? create(CallErrorSchema));
}

function countMessages(parts: readonly SentPart[]): number {
  let count = 0;
  for (const { messages } of parts) count += messages;
  return count;
}

/**
 * Reuses the buffer of consecutive large envelopes. V8 collects memory outside its heap late, so with a new buffer for each, a leader
 * that catches up a peer would grow by tens of megabytes.
 */
export class BufferPool {
  #spare: Buffer | undefined;

  /** Returns an uninitialized buffer of at least this size. */
  take(bytes: number): Buffer {
    const spare = this.#spare;
    // A small request is rarely followed by a large one.
    this.#spare = undefined;
    if (bytes < MIN_BYTES) return Buffer.allocUnsafe(bytes);
    if (spare !== undefined && spare.length >= bytes) return spare;
    return Buffer.allocUnsafeSlow(Math.ceil(bytes / MIN_BYTES) * MIN_BYTES);
  }

  /** Returns a buffer to the pool. */
  release(memory: Buffer): void {
    if (memory.length >= MIN_BYTES) this.#spare = memory;
  }
}
