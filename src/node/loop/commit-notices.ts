// Appends that carry no entry, only a newer commit index, wait for one turn of the node. Under load the answer to one
// batch brings the next batch in at once, and its append says the same and more: then the notice is not sent, nor
// stored, nor answered, which is half of all messages of a busy group. Leaving one out is what losing one would be.
//
// Writes that come one by one are further apart than a turn. A follower without callers that wait for what is applied says so
// with its acknowledgements, and its notices wait for the next append or heartbeat, which says the same. It is an agreement
// between two runtimes: the core knows nothing of it, and a peer that does not say so is told at once.

import type { NodeId } from "../../core/types.js";
import { type Message, MessageType } from "../../gen/eraftpb_pb.js";
import type { Cancel, Clock } from "../ports.js";
import { isMarkedDeferrable } from "../signals.js";

/** How long a notice waits at most: a little longer than it usually takes until the next heartbeat. */
export const COMMIT_NOTICE_DELAY_MS = 150;

interface Waiting {
  readonly notice: Message;
  readonly sinceMs: number;
}

export interface CommitNoticesOptions {
  readonly clock: Pick<Clock, "nowMs" | "after">;
  /** The node has to take a turn, or its notices wait for ever. */
  readonly wake: () => void;
  /** Whether a peer has to be told at once, even if it has time. */
  readonly isUrgent: (to: NodeId) => boolean;
}

export class CommitNotices {
  readonly #options: CommitNoticesOptions;
  /** By receiver; the newest is all that matters. */
  #held = new Map<NodeId, Message>();
  #due = new Map<NodeId, Message>();
  /** The same for what is not urgent. */
  readonly #later = new Map<NodeId, Waiting>();
  readonly #deferrable = new Set<NodeId>();
  #cancelTimer: Cancel | undefined;

  constructor(options: CommitNoticesOptions) {
    this.#options = options;
  }

  /** A message from a peer: an acknowledgement says whether the peer has time, and a read never has. */
  onReceived(message: Message): void {
    const { msgType, from } = message;
    if (msgType !== MessageType.MsgAppendResponse && msgType !== MessageType.MsgReadIndex) return;
    if (isMarkedDeferrable(message)) {
      this.#deferrable.add(from);
      return;
    }
    this.#deferrable.delete(from);
    this.#releaseNow(from);
  }

  /** What is to be sent now; the rest waits. */
  deferNotices(messages: readonly Message[]): readonly Message[] {
    const now: Message[] = [];
    for (const message of messages) {
      if (isNotice(message)) {
        this.#defer(message);
        continue;
      }
      if (message.msgType === MessageType.MsgAppend) this.#supersede(message);
      if (message.msgType === MessageType.MsgHeartbeat) this.#supersedeLater(message);
      now.push(message);
    }
    if (this.#held.size > 0) this.#options.wake();
    return now;
  }

  /** What waits from before this turn is due at its end. */
  beginTurn(): void {
    if (this.#held.size === 0) return;
    const again = this.#due;
    this.#due = this.#held;
    this.#held = again;
  }

  /** What no other append has made superfluous in this turn. */
  endTurn(): readonly Message[] {
    if (this.#due.size === 0) return [];
    const due = [...this.#due.values()];
    this.#due.clear();
    return due;
  }

  halt(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
    this.#later.clear();
  }

  #defer(notice: Message): void {
    const { to } = notice;
    if (this.#deferrable.has(to) && !this.#options.isUrgent(to)) {
      const sinceMs = this.#later.get(to)?.sinceMs ?? this.#options.clock.nowMs();
      this.#later.set(to, { notice, sinceMs });
      this.#watch(COMMIT_NOTICE_DELAY_MS);
      return;
    }
    this.#later.delete(to);
    // One that is due is not put off again: else a stream of them would hold the last one up for ever.
    const waiting = this.#due.has(to) ? this.#due : this.#held;
    waiting.set(to, notice);
  }

  /** An append that stands at the same place of the log or behind it says all that the notice does. */
  #supersede(append: Message): void {
    const { to } = append;
    for (const waiting of [this.#held, this.#due]) {
      const notice = waiting.get(to);
      if (notice !== undefined && supersedes(append, notice)) waiting.delete(to);
    }
    const later = this.#later.get(to);
    if (later !== undefined && supersedes(append, later.notice)) this.#later.delete(to);
  }

  /** A heartbeat tells as much of the commit as the peer has acknowledged. While something is still under way, the notice asks for it. */
  #supersedeLater({ to, commit }: Message): void {
    const later = this.#later.get(to);
    if (later !== undefined && commit >= later.notice.commit && commit >= later.notice.index)
      this.#later.delete(to);
  }

  /** It leaves in the next turn. */
  #releaseNow(to: NodeId): void {
    const later = this.#later.get(to);
    if (later === undefined) return;
    this.#later.delete(to);
    this.#held.set(to, later.notice);
    this.#options.wake();
  }

  /** One timer for all: where writes follow on one another it finds nothing that has waited long. */
  #watch(delayMs: number): void {
    this.#cancelTimer ??= this.#options.clock.after(delayMs, () => {
      this.#cancelTimer = undefined;
      const nowMs = this.#options.clock.nowMs();
      let nextMs = Number.POSITIVE_INFINITY;
      for (const [to, { sinceMs }] of this.#later) {
        const remainingMs = sinceMs + COMMIT_NOTICE_DELAY_MS - nowMs;
        // Timers may fire a little early by the clock.
        if (remainingMs < 1) this.#releaseNow(to);
        else nextMs = Math.min(nextMs, remainingMs);
      }
      if (nextMs !== Number.POSITIVE_INFINITY) this.#watch(nextMs);
    });
  }
}

function isNotice({ msgType, entries }: Message): boolean {
  return msgType === MessageType.MsgAppend && entries.length === 0;
}

function supersedes(append: Message, notice: Message): boolean {
  return append.term >= notice.term && append.index >= notice.index && append.commit >= notice.commit;
}
