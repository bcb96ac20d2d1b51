// Sends everything to one peer except snapshot bodies, using two kinds of queue.
//
// | messages | queue | when the queue is full | when their envelope fails |
// | --- | --- | --- | --- |
// | MsgAppend, MsgPropose | appends, in order | rejected, reported unreachable | later appends are dropped too, as they would leave a gap |
// | MsgHeartbeat | control | the oldest is dropped, as newer ones supersede it | lost; the next tick sends another |
// | votes, responses, reads, others | control | the oldest in the queue is dropped | lost; Raft retries |

import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import { TransportError } from "../../../rpc/transport-errors.js";
import type { GroupId } from "../../core/types.js";
import type { TransportLimits } from "../limits.js";
import type { PeerMetricsView } from "../transport-metrics.js";
import { messageBytesBound } from "../wire/message-size.js";
import { AppendQueues } from "./append-queues.js";
import { Deliveries, type DeliveriesOptions } from "./deliveries.js";
import type { Channel } from "./envelope-channel.js";
import { isHeartbeat, type SendingGroup } from "./group-queues.js";
import { SendQueue } from "./send-queue.js";

export interface PeerSenderOptions extends DeliveriesOptions {
  readonly limits: TransportLimits;
  readonly createChannel: () => Channel;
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
  readonly #channels: Readonly<Record<"control" | "appends" | "bulk", Channel>>;
  readonly #deliveries: Deliveries;
  /** Only the id is kept. A reference would keep the group and all its data in memory after it is closed. */
  #firstGroup: GroupId | undefined;
  #isShared = false;
  #isFlushDue = false;
  #dropped = 0;
  #supersededHeartbeats = 0;

  constructor(options: PeerSenderOptions) {
    this.#options = options;
    const { limits, clock, createChannel } = options;
    this.#channels = { control: createChannel(), appends: createChannel(), bulk: createChannel() };
    this.#deliveries = new Deliveries(options);
    const common = { limits, clock, deliveries: this.#deliveries };
    this.#appends = new AppendQueues({
      ...common,
      channel: this.#channels.appends,
      bulkChannel: this.#channels.bulk,
      maxQueuedBytes: limits.maxQueuedAppendBytes,
      maxQueuedMessages: Number.POSITIVE_INFINITY,
      onLost: (group) => this.#dropAppends(group),
      onDropped: (group, messages) => this.#refuse(group, messages),
      isShared: () => this.#isShared,
    });
    this.#control = new SendQueue({
      ...common,
      channel: this.#channels.control,
      maxQueuedBytes: Number.POSITIVE_INFINITY,
      maxQueuedMessages: limits.maxQueuedControlMessages,
    });
  }

  /** Queues a message until `flush`. */
  push(group: SendingGroup, message: Message): void {
    this.#firstGroup ??= group.id;
    this.#isShared ||= group.id !== this.#firstGroup;
    if (!this.#queue(group, message)) this.#refuse(group, 1);
  }

  /** Starts sending the queued messages. */
  flush(): void {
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
   * @throws the reason why it was lost
   */
  sendSnapshot(group: SendingGroup, message: Message): Promise<void> {
    return this.#deliveries.sendAlone(this.#channels.appends, group, message);
  }

  /** Sends an empty envelope as a liveness probe. */
  sendHeartbeat(): void {
    this.#deliveries.send(this.#channels.control, [], true);
  }

  metrics(): PeerSenderMetrics {
    return {
      queued: this.#appends.queuedMessages + this.#control.waiting.messages,
      queuedBytes: this.#appends.queuedBytes + this.#control.waiting.bytes,
      inFlight: this.#appends.inFlight + this.#control.inFlight,
      droppedMessages: this.#dropped,
      lostHeartbeats: this.#supersededHeartbeats + this.#deliveries.lostHeartbeats,
      sendRaftMessage: this.#deliveries.metrics.view(),
    };
  }

  /** Resolves when everything that was queued has been sent or has failed. */
  async idle(): Promise<void> {
    await Promise.all([this.#appends.idle(), this.#control.idle()]);
  }

  /** Drops the queued messages. Envelopes in flight may still complete. */
  close(): void {
    this.#appends.clear();
    this.#control.waiting.clear();
    this.closeStreams();
  }

  /** Ends the streams, which would keep their connection open. Later messages open new ones. */
  closeStreams(): void {
    for (const channel of Object.values(this.#channels)) channel.close();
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
        const excess = this.#control.waiting.count(group, isHeartbeat) + 1 - limits.maxQueuedHeartbeats;
        if (excess > 0) this.#dropHeartbeats(group, excess);
        return this.#pushControl(group, message, bytes);
      }
      default:
        return this.#pushControl(group, message, bytes);
    }
  }

  #pushControl(group: SendingGroup, message: Message, bytes: number): boolean {
    if (this.#control.waiting.push(group, message, bytes)) return true;
    this.#dropped += this.#control.waiting.remove(group, () => true, 1);
    return this.#control.waiting.push(group, message, bytes);
  }

  /** Newer heartbeats supersede these. They still count as lost, because a peer that receives too few starts an election. */
  #dropHeartbeats(group: SendingGroup, excess: number): void {
    const dropped = this.#control.waiting.remove(group, isHeartbeat, excess);
    this.#dropped += dropped;
    this.#supersededHeartbeats += dropped;
  }

  #dropAppends(group: SendingGroup): void {
    this.#dropped += this.#appends.remove(group, (message) => message.msgType === MessageType.MsgAppend);
  }
}
