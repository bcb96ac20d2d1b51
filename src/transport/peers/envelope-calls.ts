// Sends envelopes to one peer. Each is a SendRaftMessage call, whose outcome is reported to the groups that had messages in it.

import type { NodeId } from "../../core/types.js";
import type { Message } from "../../gen/eraftpb_pb.js";
import type { Clock } from "../../node/ports.js";
import type { ExchangeClient } from "../../rpc/exchange/exchange-client.js";
import { classifyFailure, type FailureClass } from "../../rpc/transport-errors.js";
import { isUnknownGroup } from "../group-routing.js";
import type { TransportLimits } from "../limits.js";
import { RpcMetrics } from "../transport-metrics.js";
import { BufferPool } from "../wire/buffer-pool.js";
import { encodeEnvelope, envelopeBytesBound } from "../wire/envelope.js";
import { messageBytesBound } from "../wire/message-size.js";
import { isRemovedError } from "./admission.js";
import type { FailureLog } from "./failure-log.js";
import type { SendingGroup } from "./group-queues.js";
import { readRejections } from "./group-rejections.js";
import { type Envelope, isHeartbeat } from "./send-queue.js";

export const SEND_RAFT_MESSAGE_PATH = "/raftnode.v1.PlacementCenterService/SendRaftMessage";

export interface EnvelopeCallsOptions {
  readonly to: NodeId;
  /** Sent with every envelope. */
  readonly headers: () => Readonly<Record<string, string>>;
  readonly limits: TransportLimits;
  readonly clock: Clock;
  readonly failures: FailureLog;
  readonly contact?: PeerContact | undefined;
}

/** Observes the outcome of calls to the peer. */
export interface PeerContact {
  /** Called when something other than a heartbeat is sent. */
  sent(): void;
  responded(): void;
  failed(failure: FailureClass): void;
}

export class EnvelopeCalls {
  readonly #options: EnvelopeCallsOptions;
  readonly #memory = new BufferPool();
  readonly metrics: RpcMetrics;
  #lostHeartbeats = 0;

  constructor(options: EnvelopeCallsOptions) {
    this.#options = options;
    this.metrics = new RpcMetrics(options.clock);
  }

  get lostHeartbeats(): number {
    return this.#lostHeartbeats;
  }

  /**
   * Resolves with the groups whose messages were lost, which have already been notified. It is not async, so that the messages
   * and their many entries can be garbage collected once they are encoded.
   */
  deliver(
    exchange: ExchangeClient,
    { batches, bytes, deferrable }: Envelope,
  ): Promise<readonly SendingGroup[]> {
    const memory = this.#memory.take(envelopeBytesBound(batches, bytes));
    const body = encodeEnvelope(batches, memory);
    const parts = batches.map(({ group, messages }) => {
      let heartbeats = 0;
      for (const message of messages) if (isHeartbeat(message)) heartbeats += 1;
      return { group, messages: messages.length, heartbeats };
    });
    return this.#deliverBody(exchange, { body, deferrable }, parts).then(({ hasResponse, lost }) => {
      if (hasResponse) this.#memory.release(memory);
      return lost.map(({ group, heartbeats }) => {
        this.#lostHeartbeats += heartbeats;
        return group;
      });
    });
  }

  /**
   * Sends one message in its own envelope.
   * @throws the error of the call
   */
  async sendAlone(exchange: ExchangeClient, group: SendingGroup, message: Message): Promise<void> {
    const parts = [{ group, messages: [message] }];
    const memory = Buffer.allocUnsafe(envelopeBytesBound(parts, messageBytesBound(message)));
    const body = encodeEnvelope(parts, memory);
    const response = await this.#callWithRetry(exchange, { body, deferrable: false });
    // Group 0 is rejected by an error of the whole call.
    const rejection = group.id === 0n ? undefined : readRejections(response).get(group.id);
    if (rejection !== undefined) throw rejection;
  }

  async sendHeartbeat(exchange: ExchangeClient): Promise<void> {
    await this.#deliverBody(exchange, { body: new Uint8Array(0), deferrable: false }, []);
  }

  async #deliverBody(
    exchange: ExchangeClient,
    envelope: EncodedEnvelope,
    parts: readonly SentPart[],
  ): Promise<Delivery> {
    const { failures, contact, to } = this.#options;
    if (parts.length > 0) contact?.sent();
    try {
      const response = await this.#callWithRetry(exchange, envelope);
      contact?.responded();
      failures.recovered();
      const lost = this.#rejectedParts(response, parts);
      this.metrics.sent(countMessages(parts) - countMessages(lost), envelope.body.length);
      return { hasResponse: true, lost };
    } catch (error) {
      const failure = classifyFailure(error);
      failures.record(error);
      contact?.failed(failure);
      for (const { group } of parts) {
        // Other groups get their own rejections in the response.
        if (group.id === 0n && isRemovedError(error)) group.reportRemoved();
        if (failure !== "stopped") group.reportUnreachable(to);
      }
      return { hasResponse: false, lost: parts };
    }
  }

  #rejectedParts(response: Uint8Array, parts: readonly SentPart[]): readonly SentPart[] {
    // Ignore the response if only group 0 sent messages: other implementations may put anything in it.
    if (response.length === 0 || parts.every(({ group }) => group.id === 0n)) return [];
    const rejections = readRejections(response);
    return parts.filter(({ group }) => {
      const error = rejections.get(group.id);
      if (error === undefined) return false;
      if (!isUnknownGroup(error)) this.#options.failures.record(error);
      if (isRemovedError(error)) group.reportRemoved();
      group.reportUnreachable(this.#options.to);
      return true;
    });
  }

  /** A peer that is closing has certainly not accepted the envelope, so one retry cannot duplicate it. */
  async #callWithRetry(exchange: ExchangeClient, envelope: EncodedEnvelope): Promise<Uint8Array> {
    try {
      return await this.#call(exchange, envelope);
    } catch (error) {
      if (classifyFailure(error) !== "closing") throw error;
      return await this.#call(exchange, envelope);
    }
  }

  #call(exchange: ExchangeClient, { body, deferrable }: EncodedEnvelope): Promise<Uint8Array> {
    const { headers, limits } = this.#options;
    const call = {
      path: SEND_RAFT_MESSAGE_PATH,
      headers: headers(),
      body,
      deadlineMs: limits.envelopeDeadlineMs,
      deferrable,
    };
    return this.metrics.measure(() => exchange.call(call), !deferrable);
  }
}

interface EncodedEnvelope {
  readonly body: Uint8Array;
  readonly deferrable: boolean;
}

/** A group's message counts in an envelope. */
interface SentPart {
  readonly group: SendingGroup;
  readonly messages: number;
  readonly heartbeats: number;
}

interface Delivery {
  /** True if the peer responded, so the envelope's buffer is no longer in use. */
  readonly hasResponse: boolean;
  readonly lost: readonly SentPart[];
}

function countMessages(parts: readonly SentPart[]): number {
  return parts.reduce((count, { messages }) => count + messages, 0);
}
