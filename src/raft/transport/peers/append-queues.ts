// Queues the appends to one peer. When several groups send, those with a lot of data in flight move to a second, bulk stream. A
// stream delivers in order, so small appends would otherwise wait behind them.
//
// A group changes streams only while it has nothing in flight, so that its messages stay in order.

import type { Message } from "../../../gen/eraftpb_pb.js";
import type { Channel } from "./envelope-channel.js";
import type { Queued, SendingGroup } from "./group-queues.js";
import { SendQueue, type SendQueueOptions } from "./send-queue.js";

export interface AppendQueuesOptions extends Omit<SendQueueOptions, "onConfirmed"> {
  readonly bulkChannel: Channel;
  /** Called with the number of a group's accepted messages that turned out not to fit. */
  readonly onDropped: (group: SendingGroup, messages: number) => void;
  /** Whether more than one group sends to this peer. */
  readonly isShared: () => boolean;
}

/** Messages that wait until the group's last message on the other stream is confirmed. */
interface StreamChange {
  waiting: Queued[];
  bytes: number;
}

export class AppendQueues {
  readonly #options: AppendQueuesOptions;
  readonly #small: SendQueue;
  readonly #bulk: SendQueue;
  readonly #moving = new Map<SendingGroup, StreamChange>();

  constructor(options: AppendQueuesOptions) {
    this.#options = options;
    this.#small = new SendQueue({ ...options, onConfirmed: (group) => this.#finishMove(group) });
    this.#bulk = new SendQueue({ ...options, channel: options.bulkChannel });
  }

  get queuedMessages(): number {
    return this.#sum(
      this.#small.waiting.messages + this.#bulk.waiting.messages,
      ({ waiting }) => waiting.length,
    );
  }

  get queuedBytes(): number {
    return this.#sum(this.#small.waiting.bytes + this.#bulk.waiting.bytes, ({ bytes }) => bytes);
  }

  get inFlight(): number {
    return this.#small.inFlight + this.#bulk.inFlight;
  }

  /** Queues a message. Returns false if it does not fit. */
  push(group: SendingGroup, message: Message, bytes: number): boolean {
    if (this.#bulk.bytesOf(group) > 0) return this.#bulk.waiting.push(group, message, bytes);
    const moving = this.#moving.get(group) ?? this.#startMoving(group, bytes);
    if (moving === undefined) return this.#small.waiting.push(group, message, bytes);
    if (moving.waiting.length > 0 && moving.bytes + bytes > this.#options.maxQueuedBytes) return false;
    moving.waiting.push({ message, bytes });
    moving.bytes += bytes;
    if (this.#small.bytesOf(group) === 0) this.#finishMove(group);
    return true;
  }

  /** Removes a group's matching messages from the queues, and returns their number. */
  remove(group: SendingGroup, matches: (message: Message) => boolean): number {
    const removed = this.#small.waiting.remove(group, matches) + this.#bulk.waiting.remove(group, matches);
    const moving = this.#moving.get(group);
    if (moving === undefined) return removed;
    const before = moving.waiting.length;
    moving.waiting = moving.waiting.filter(({ message }) => !matches(message));
    moving.bytes = moving.waiting.reduce((sum, { bytes }) => sum + bytes, 0);
    return removed + before - moving.waiting.length;
  }

  clear(): void {
    this.#small.waiting.clear();
    this.#moving.clear();
    this.#bulk.waiting.clear();
  }

  flush(): void {
    this.#small.flush();
    this.#bulk.flush();
  }

  async idle(): Promise<void> {
    // Moving groups reach the bulk queue before the small queue is idle.
    await this.#small.idle();
    await this.#bulk.idle();
  }

  /** Returns undefined if the group stays on its stream. */
  #startMoving(group: SendingGroup, bytes: number): StreamChange | undefined {
    const { isShared, limits, channel } = this.#options;
    if (!isShared() || this.#small.bytesOf(group) + bytes <= limits.maxEnvelopeBytes) return undefined;
    channel.confirm();
    const waiting = this.#small.waiting.takeAll(group);
    const moving = { waiting, bytes: waiting.reduce((sum, queued) => sum + queued.bytes, 0) };
    this.#moving.set(group, moving);
    return moving;
  }

  /** Completes the move, once the group has nothing in flight. */
  #finishMove(group: SendingGroup): void {
    const moving = this.#moving.get(group);
    if (moving === undefined) return;
    this.#moving.delete(group);
    const { waiting } = moving;
    // The messages after one that does not fit would be useless.
    const end = waiting.findIndex(({ message, bytes }) => !this.#bulk.waiting.push(group, message, bytes));
    if (end >= 0) this.#options.onDropped(group, waiting.length - end);
    this.#bulk.flush();
  }

  #sum(others: number, count: (moving: StreamChange) => number): number {
    let sum = others;
    for (const moving of this.#moving.values()) sum += count(moving);
    return sum;
  }
}
