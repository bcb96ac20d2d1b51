// Sends everything to one peer except snapshot bodies, using two queues over one session.
//
// | messages | queue | when the queue is full | when their envelope fails |
// | --- | --- | --- | --- |
// | MsgAppend, MsgPropose | appends, in order | rejected, reported unreachable | later appends are dropped too, as they would leave a gap |
// | MsgHeartbeat | control | the oldest is dropped, as newer ones supersede it | lost; the next tick sends another |
// | votes, responses, reads, others | control | the oldest in the queue is dropped | lost; Raft retries |

import type { GroupId } from "../../core/types.js";
import { type Message, MessageType } from "../../gen/eraftpb_pb.js";
import { ExchangeClient } from "../../rpc/exchange/exchange-client.js";
import { SingleCalls } from "../../rpc/exchange/single-calls.js";
import type { Http2Session } from "../../rpc/sessions/http2-session.js";
import { TransportError } from "../../rpc/transport-errors.js";
import { maxRequestBytes } from "../limits.js";
import type { PeerMetricsView } from "../transport-metrics.js";
import { messageBytesBound } from "../wire/message-size.js";
import { AppendQueues } from "./append-queues.js";
import { EnvelopeCalls, type EnvelopeCallsOptions } from "./envelope-calls.js";
import type { SendingGroup } from "./group-queues.js";
import { isHeartbeat, SendQueue } from "./send-queue.js";

export interface PeerSenderOptions extends EnvelopeCallsOptions {
  readonly session: Http2Session;
}

export type PeerSenderMetrics = Pick<
  PeerMetricsView,
  "queued" | "queuedBytes" | "inFlight" | "droppedMessages" | "lostHeartbeats" | "sendRaftMessage"
>;

export class PeerSender {
  readonly #options: PeerSenderOptions;
  readonly #appends: AppendQueues;
  readonly #control: SendQueue;
  /** One per queue, so that a large append delays only the messages behind it on its own stream. */
  readonly #exchanges: readonly [
    forAppends: ExchangeClient,
    forControl: ExchangeClient,
    forBulk: ExchangeClient,
  ];
  readonly #calls: EnvelopeCalls;
  /** Only the id is kept. A reference would keep the group and all its data in memory after it is closed. */
  #firstGroup: GroupId | undefined;
  #isShared = false;
  #isFlushDue = false;
  #dropped = 0;
  #supersededHeartbeats = 0;

  constructor(options: PeerSenderOptions) {
    this.#options = options;
    const { limits } = options;
    this.#calls = new EnvelopeCalls(options);
    const envelope = {
      maxEnvelopeBytes: limits.maxEnvelopeBytes,
      maxEnvelopeMessages: limits.maxEnvelopeMessages,
      maxEnvelopesInFlight: limits.maxEnvelopesInFlight,
      envelopeSpacingMs: limits.envelopeSpacingMs,
      clock: options.clock,
    };
    const exchange = {
      streamHeaders: options.headers,
      // The queues do their own batching.
      atOnce: true,
      source: options.session,
      clock: options.clock,
      maxResponseBytes: maxRequestBytes(limits),
    };
    const singleCalls = new SingleCalls(exchange);
    const forAppends = new ExchangeClient({ ...exchange, singleCalls, inOrder: true });
    const forControl = new ExchangeClient({ ...exchange, singleCalls });
    const forBulk = new ExchangeClient({ ...exchange, singleCalls, inOrder: true });
    this.#exchanges = [forAppends, forControl, forBulk];
    const dropAppends = (groups: readonly SendingGroup[]): void => {
      for (const group of groups) this.#dropAppends(group);
    };
    this.#appends = new AppendQueues({
      ...envelope,
      maxQueuedBytes: limits.maxQueuedAppendBytes,
      maxQueuedMessages: Number.POSITIVE_INFINITY,
      deliverSmall: (envelope) => this.#calls.deliver(forAppends, envelope).then(dropAppends),
      deliverBulk: (envelope) => this.#calls.deliver(forBulk, envelope).then(dropAppends),
      onDropped: (group, messages) => this.#refuse(group, messages),
      isShared: () => this.#isShared,
    });
    this.#control = new SendQueue({
      ...envelope,
      maxQueuedBytes: Number.POSITIVE_INFINITY,
      maxQueuedMessages: limits.maxQueuedControlMessages,
      // The messages of one group are paced by its rounds of reads and its disk.
      isPaced: () => this.#isShared,
      deliver: (envelope) => this.#calls.deliver(forControl, envelope).then(() => {}),
    });
  }

  /** Queues messages and starts sending them. */
  send(group: SendingGroup, messages: readonly Message[]): void {
    this.#firstGroup ??= group.id;
    this.#isShared ||= group.id !== this.#firstGroup;
    let refused = 0;
    for (const message of messages) {
      if (!this.#queue(group, message)) refused += 1;
    }
    if (refused > 0) this.#refuse(group, refused);
    if (!this.#isShared) {
      this.#flush();
      return;
    }
    // An event that wakes one group often wakes others. Wait until all have had their turn, and send their messages together.
    if (this.#isFlushDue) return;
    this.#isFlushDue = true;
    this.#options.clock.soon(() => {
      this.#isFlushDue = false;
      this.#flush();
    });
  }

  /**
   * Sends a snapshot with its body inline, for a peer that supports no other way.
   * @throws the error of the call
   */
  sendSnapshot(group: SendingGroup, message: Message): Promise<void> {
    const [forAppends] = this.#exchanges;
    return this.#calls.sendAlone(forAppends, group, message);
  }

  /** Sends an empty envelope as a liveness probe. */
  sendHeartbeat(): void {
    const [, forControl] = this.#exchanges;
    void this.#calls.sendHeartbeat(forControl);
  }

  metrics(): PeerSenderMetrics {
    return {
      queued: this.#appends.queuedMessages + this.#control.queuedMessages,
      queuedBytes: this.#appends.queuedBytes + this.#control.queuedBytes,
      inFlight: this.#appends.inFlight + this.#control.inFlight,
      droppedMessages: this.#dropped,
      lostHeartbeats: this.#supersededHeartbeats + this.#calls.lostHeartbeats,
      sendRaftMessage: this.#calls.metrics.view(),
    };
  }

  /** Resolves when everything that was queued has been sent or has failed. */
  async idle(): Promise<void> {
    await Promise.all([this.#appends.idle(), this.#control.idle()]);
  }

  /** Drops the queued messages. Envelopes in flight may still complete. */
  close(): void {
    this.#appends.clear();
    this.#control.clear();
    for (const exchange of this.#exchanges) exchange.close();
  }

  #flush(): void {
    this.#control.flush();
    this.#appends.flush();
  }

  #refuse(group: SendingGroup, messages: number): void {
    this.#dropped += messages;
    group.reportUnreachable(this.#options.to);
  }

  /** Returns false if the message was dropped. */
  #queue(group: SendingGroup, message: Message): boolean {
    const { limits, failures } = this.#options;
    const bytes = messageBytesBound(message);
    if (bytes > limits.maxMessageBytes) {
      failures.record(
        new TransportError(
          "tooLarge",
          `a ${MessageType[message.msgType]} of about ${bytes} bytes exceeds maxMessageBytes (${limits.maxMessageBytes}): lower maxSizePerMsg or raise the limit on every node`,
        ),
      );
      return false;
    }
    switch (message.msgType) {
      case MessageType.MsgAppend:
      case MessageType.MsgPropose: {
        const taken = this.#appends.push(group, message, bytes);
        if (!taken) {
          failures.record(
            new TransportError(
              "busy",
              `${this.#appends.queuedBytes} bytes of appends are already queued (maxQueuedAppendBytes)`,
            ),
          );
        }
        return taken;
      }
      case MessageType.MsgHeartbeat: {
        const excess = this.#control.count(group, isHeartbeat) + 1 - limits.maxQueuedHeartbeats;
        if (excess > 0) this.#dropHeartbeats(group, excess);
        return this.#pushControl(group, message, bytes);
      }
      default:
        return this.#pushControl(group, message, bytes);
    }
  }

  #pushControl(group: SendingGroup, message: Message, bytes: number): boolean {
    if (this.#control.push(group, message, bytes)) return true;
    this.#dropped += this.#control.remove(group, () => true, 1);
    return this.#control.push(group, message, bytes);
  }

  /** Newer heartbeats supersede these. They still count as lost, because a peer that receives too few starts an election. */
  #dropHeartbeats(group: SendingGroup, excess: number): void {
    const dropped = this.#control.remove(group, isHeartbeat, excess);
    this.#dropped += dropped;
    this.#supersededHeartbeats += dropped;
  }

  #dropAppends(group: SendingGroup): void {
    this.#dropped += this.#appends.remove(group, (message) => message.msgType === MessageType.MsgAppend);
  }
}
