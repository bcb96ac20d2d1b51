// The queued messages for one peer. Each group has its own queue, and the queues are served round-robin so that a busy group does
// not delay the others.

import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import type { GroupId, NodeId } from "../../core/types.js";

/** The group that sends a message. All messages of a group use the same object. */
export interface SendingGroup {
  readonly id: GroupId;
  /** Reports that messages to this peer were lost. */
  reportUnreachable(peer: NodeId): void;
  /** Reports a peer's response that this node was removed from the group. */
  reportRemoved(): void;
}

/** A group's messages in one envelope, in order. */
export interface GroupBatch {
  readonly group: SendingGroup;
  readonly messages: readonly Message[];
  /** An upper bound for their size. */
  readonly bytes: number;
}

export interface GroupQueuesLimits {
  /**
   * The limit for a single group. All groups together may queue twice as much, but each only as much as it leaves free, so a new
   * group always finds capacity.
   */
  readonly maxQueuedBytes: number;
  readonly maxQueuedMessages: number;
}

export interface Queued {
  readonly message: Message;
  readonly bytes: number;
}

interface GroupQueue {
  readonly group: SendingGroup;
  waiting: Queued[];
  bytes: number;
  /** The group's part of the envelope that is being filled. */
  batch: Message[] | undefined;
  batchBytes: number;
}

/** The bytes that a group may add to an envelope before the next group is served. */
const QUANTUM_BYTES = 32 * 1024;

export class GroupQueues {
  /** In round-robin order. No queue is empty. */
  readonly #queues = new Map<SendingGroup, GroupQueue>();
  #messages = 0;
  #bytes = 0;

  constructor(private readonly limits: GroupQueuesLimits) {}

  get messages(): number {
    return this.#messages;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /** Queues a message. Returns false if it does not fit. */
  push(group: SendingGroup, message: Message, bytes: number): boolean {
    const { maxQueuedBytes, maxQueuedMessages } = this.limits;
    let queue = this.#queues.get(group);
    const ownMessages = (queue?.waiting.length ?? 0) + 1;
    const ownBytes = (queue?.bytes ?? 0) + bytes;
    if (this.#messages + 1 + ownMessages > 2 * maxQueuedMessages) return false;
    if (this.#messages > 0 && this.#bytes + bytes + ownBytes > 2 * maxQueuedBytes) return false;
    if (queue === undefined) {
      queue = { group, waiting: [], bytes: 0, batch: undefined, batchBytes: 0 };
      this.#queues.set(group, queue);
    }
    queue.waiting.push({ message, bytes });
    queue.bytes += bytes;
    this.#messages += 1;
    this.#bytes += bytes;
    return true;
  }

  /** Removes up to `limit` of a group's matching messages, oldest first, and returns their number. */
  remove(
    group: SendingGroup,
    matches: (message: Message) => boolean,
    limit: number = Number.POSITIVE_INFINITY,
  ): number {
    const queue = this.#queues.get(group);
    if (queue === undefined) return 0;
    let removed = 0;
    queue.waiting = queue.waiting.filter((queued) => {
      if (removed >= limit || !matches(queued.message)) return true;
      removed += 1;
      queue.bytes -= queued.bytes;
      this.#bytes -= queued.bytes;
      return false;
    });
    this.#messages -= removed;
    if (queue.waiting.length === 0) this.#queues.delete(group);
    return removed;
  }

  count(group: SendingGroup, matches: (message: Message) => boolean): number {
    let count = 0;
    for (const { message } of this.#queues.get(group)?.waiting ?? []) if (matches(message)) count += 1;
    return count;
  }

  bytesOf(group: SendingGroup): number {
    return this.#queues.get(group)?.bytes ?? 0;
  }

  /** Removes and returns all of a group's messages, to move them to another queue. */
  takeAll(group: SendingGroup): Queued[] {
    const queue = this.#queues.get(group);
    if (queue === undefined) return [];
    this.#queues.delete(group);
    this.#messages -= queue.waiting.length;
    this.#bytes -= queue.bytes;
    return queue.waiting;
  }

  clear(): void {
    this.#queues.clear();
    this.#messages = 0;
    this.#bytes = 0;
  }

  /** Removes and returns the messages for the next envelope. A message that exceeds the envelope size is sent alone. */
  take(maxMessages: number, maxBytes: number): readonly GroupBatch[] {
    const filled: GroupQueue[] = [];
    let bytes = 0;
    let messages = 0;
    // A group with messages left moves to the end of the map, where this loop reaches it again.
    for (const queue of this.#queues.values()) {
      const quantum = this.#queues.size === 1 ? Number.POSITIVE_INFINITY : QUANTUM_BYTES;
      let takenBytes = 0;
      let taken = 0;
      for (const next of queue.waiting) {
        const isFull = messages >= maxMessages || (messages > 0 && bytes + next.bytes > maxBytes);
        if (isFull || (taken > 0 && takenBytes + next.bytes > quantum)) break;
        if (queue.batch === undefined) {
          queue.batch = [];
          filled.push(queue);
        }
        queue.batch.push(next.message);
        taken += 1;
        messages += 1;
        takenBytes += next.bytes;
        bytes += next.bytes;
      }
      // The envelope is full. The next one starts with this group.
      if (taken === 0) break;
      queue.waiting.splice(0, taken);
      queue.bytes -= takenBytes;
      queue.batchBytes += takenBytes;
      this.#queues.delete(queue.group);
      if (queue.waiting.length > 0) this.#queues.set(queue.group, queue);
    }
    this.#messages -= messages;
    this.#bytes -= bytes;
    return filled.map((queue) => {
      const { group, batch = [], batchBytes } = queue;
      queue.batch = undefined;
      queue.batchBytes = 0;
      return { group, messages: batch, bytes: batchBytes };
    });
  }
}

export function isHeartbeat({ msgType }: Message): boolean {
  return msgType === MessageType.MsgHeartbeat;
}
