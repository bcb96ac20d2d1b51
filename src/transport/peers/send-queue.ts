// Sends messages to one peer in envelopes that all groups share. Messages that arrive while an envelope is in flight go into the
// next one, which is sent when the response arrives. The busier the peer, the larger the envelopes. The wait is limited, so that
// a distant peer gets envelopes as often as a nearby one. Envelopes share a stream, which preserves their order.
//
// An envelope sent after a quiet period is deferrable: nothing waits for its response, which may be delayed and batched with
// others. Heartbeats measure the round trip to the peer, so they are deferrable only if they follow each other closely, as with reads.

import { type Message, MessageType } from "../../gen/eraftpb_pb.js";
import type { Cancel, Clock } from "../../node/ports.js";
import {
  type GroupBatch,
  GroupQueues,
  type GroupQueuesLimits,
  type Queued,
  type SendingGroup,
} from "./group-queues.js";

export interface SendQueueOptions extends GroupQueuesLimits {
  readonly maxEnvelopeBytes: number;
  readonly maxEnvelopeMessages: number;
  readonly maxEnvelopesInFlight: number;
  /** How long a message waits for the response to an earlier envelope before it is sent anyway. */
  readonly envelopeSpacingMs: number;
  readonly clock: Clock;
  /** Delivers one envelope. It must not reject, and must not retain the messages while the call is in flight. */
  readonly deliver: (envelope: Envelope) => Promise<void>;
  /** Whether envelopes that follow each other closely should wait for responses, to become larger. Default: always. */
  readonly isPaced?: (() => boolean) | undefined;
  /** Called when a group has no more messages in flight. */
  readonly onResponded?: ((group: SendingGroup) => void) | undefined;
}

export interface Envelope {
  readonly batches: readonly GroupBatch[];
  /** An upper bound for the size of the messages. */
  readonly bytes: number;
  /** True if nothing waits for the response. */
  readonly deferrable: boolean;
}

/** Envelopes that are further apart than this would not get larger by waiting for each other. */
const QUIET_MS = 0.5;
/** Maximum deferrable envelopes in flight. Beyond this the peer is distant or busy, and responses pace further envelopes. */
const MAX_DEFERRABLE = 16;
const MEASUREMENT_INTERVAL_MS = 50;

export class SendQueue {
  readonly #options: SendQueueOptions;
  readonly #waiting: GroupQueues;
  /** True if the next envelope is due but the in-flight limit is reached. It is sent as soon as there is capacity. */
  #isDue = false;
  #envelopes = 0;
  /** The number of envelopes in flight that are not deferrable. */
  #awaited = 0;
  #inFlight = 0;
  /** Each group's bytes in flight. */
  readonly #inFlightBytes = new Map<SendingGroup, number>();
  #sentAtMs = Number.NEGATIVE_INFINITY;
  #measuredAtMs = Number.NEGATIVE_INFINITY;
  #cancelSpacing: Cancel | undefined;
  #idleWaiters: (() => void)[] = [];

  constructor(options: SendQueueOptions) {
    this.#options = options;
    this.#waiting = new GroupQueues(options);
  }

  get queuedMessages(): number {
    return this.#waiting.messages;
  }

  get queuedBytes(): number {
    return this.#waiting.bytes;
  }

  /** The number of messages in flight. */
  get inFlight(): number {
    return this.#inFlight;
  }

  /** Queues a message. Returns false if it does not fit. */
  push(group: SendingGroup, message: Message, bytes: number): boolean {
    return this.#waiting.push(group, message, bytes);
  }

  /** Removes up to `limit` of a group's matching queued messages, oldest first, and returns their number. */
  remove(group: SendingGroup, matches: (message: Message) => boolean, limit?: number): number {
    return this.#waiting.remove(group, matches, limit);
  }

  /** Returns the group's bytes that are queued or in flight. */
  bytesOf(group: SendingGroup): number {
    return this.#waiting.bytesOf(group) + (this.#inFlightBytes.get(group) ?? 0);
  }

  /** Removes and returns all of a group's queued messages, to move them to another queue. */
  takeAll(group: SendingGroup): Queued[] {
    return this.#waiting.takeAll(group);
  }

  count(group: SendingGroup, matches: (message: Message) => boolean): number {
    return this.#waiting.count(group, matches);
  }

  /** Drops all queued messages. */
  clear(): void {
    this.#waiting.clear();
  }

  /** Sends the queued messages now or shortly. Call it once after a series of `push` calls, so that they share an envelope. */
  flush(): void {
    const { maxEnvelopeBytes, envelopeSpacingMs, clock } = this.#options;
    while (this.#waiting.messages > 0 && !this.#isDue) {
      if (this.#awaited > 0 && this.#waiting.bytes < maxEnvelopeBytes) {
        this.#cancelSpacing ??= clock.after(envelopeSpacingMs, () => this.#send());
        return;
      }
      this.#send();
    }
  }

  /** Resolves when nothing is queued or in flight. */
  idle(): Promise<void> {
    if (this.#isIdle) return Promise.resolve();
    return new Promise((resolve) => this.#idleWaiters.push(resolve));
  }

  get #isIdle(): boolean {
    return this.#waiting.messages === 0 && this.#envelopes === 0;
  }

  #send(): void {
    this.#cancelSpacing?.();
    this.#cancelSpacing = undefined;
    if (this.#waiting.messages === 0) return;
    this.#isDue = this.#envelopes >= this.#options.maxEnvelopesInFlight;
    if (this.#isDue) return;
    const { maxEnvelopeBytes, maxEnvelopeMessages } = this.#options;
    const { batches, bytes } = this.#waiting.take(maxEnvelopeMessages, maxEnvelopeBytes);
    const deferrable = this.#mayDefer(batches);
    // Keep only counts until the response arrives, because the messages may hold many entries.
    const sent = batches.map(({ group, messages: { length }, bytes: ownBytes }) => {
      this.#inFlightBytes.set(group, (this.#inFlightBytes.get(group) ?? 0) + ownBytes);
      this.#inFlight += length;
      return { group, messages: length, bytes: ownBytes };
    });
    this.#envelopes += 1;
    this.#awaited += deferrable ? 0 : 1;
    void this.#options.deliver({ batches, bytes, deferrable }).then(() => this.#responded(sent, deferrable));
  }

  #mayDefer(batches: readonly GroupBatch[]): boolean {
    const { clock, isPaced, maxEnvelopesInFlight } = this.#options;
    const nowMs = clock.nowMs();
    const isQuiet = nowMs - this.#sentAtMs >= QUIET_MS || isPaced?.() === false;
    this.#sentAtMs = nowMs;
    const isMeasurementDue = nowMs - this.#measuredAtMs >= MEASUREMENT_INTERVAL_MS;
    if (isMeasurementDue && batches.some(({ messages }) => messages.some(isHeartbeat))) {
      this.#measuredAtMs = nowMs;
      return false;
    }
    return isQuiet && this.#envelopes - this.#awaited < Math.min(MAX_DEFERRABLE, maxEnvelopesInFlight - 1);
  }

  #responded(sent: readonly SentBatch[], deferrable: boolean): void {
    this.#envelopes -= 1;
    this.#awaited -= deferrable ? 0 : 1;
    for (const { group, messages, bytes } of sent) {
      this.#inFlight -= messages;
      const left = (this.#inFlightBytes.get(group) ?? 0) - bytes;
      if (left > 0) {
        this.#inFlightBytes.set(group, left);
        continue;
      }
      this.#inFlightBytes.delete(group);
      this.#options.onResponded?.(group);
    }
    const isDue = this.#isDue;
    this.#isDue = false;
    if (isDue) this.#send();
    this.flush();
    if (!this.#isIdle) return;
    const waiters = this.#idleWaiters;
    this.#idleWaiters = [];
    for (const resolve of waiters) resolve();
  }
}

interface SentBatch {
  readonly group: SendingGroup;
  readonly messages: number;
  readonly bytes: number;
}

export function isHeartbeat({ msgType }: Message): boolean {
  return msgType === MessageType.MsgHeartbeat;
}
