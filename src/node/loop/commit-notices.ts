// Delays commit notices (appends with no entries, only a newer commit index) by one turn. Under load, the response to one batch
// triggers the next batch, whose append supersedes the notice. The notice is then never sent, stored or acknowledged, which saves
// half of a busy group's messages. Omitting a notice is as safe as losing one.
//
// Sequential writes are more than a turn apart. A follower with no callers waiting for applied entries marks its acknowledgements
// as deferrable, and its notices then wait for the next append or heartbeat. The core knows nothing of this agreement between
// runtimes. A peer that does not send the mark is notified without the extra delay.

import type { NodeId } from "../../core/types.js";
import { type Message, MessageType } from "../../gen/eraftpb_pb.js";
import type { Cancel, Clock } from "../ports.js";
import { isMarkedDeferrable } from "../signals.js";

/** The maximum delay of a notice: slightly longer than the usual time until the next heartbeat. */
export const COMMIT_NOTICE_DELAY_MS = 150;

interface Waiting {
  readonly notice: Message;
  readonly sinceMs: number;
}

export interface CommitNoticesOptions {
  readonly clock: Pick<Clock, "nowMs" | "after">;
  /** Schedules a turn. Without one, held notices would never be sent. */
  readonly wake: () => void;
  /** Whether a peer must be notified promptly even if it allows deferral. */
  readonly isUrgent: (to: NodeId) => boolean;
}

export class CommitNotices {
  readonly #options: CommitNoticesOptions;
  /** The newest notice for each receiver. */
  #held = new Map<NodeId, Message>();
  #due = new Map<NodeId, Message>();
  /** The newest deferrable notice for each receiver. */
  readonly #later = new Map<NodeId, Waiting>();
  readonly #deferrable = new Set<NodeId>();
  #cancelTimer: Cancel | undefined;

  constructor(options: CommitNoticesOptions) {
    this.#options = options;
  }

  /** Records whether the peer allows deferral. An acknowledgement may allow it; a read request never does. */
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

  /** Holds back the notices and returns the messages to send now. */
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

  /** Makes the notices of earlier turns due at the end of this one. */
  beginTurn(): void {
    if (this.#held.size === 0) return;
    const again = this.#due;
    this.#due = this.#held;
    this.#held = again;
  }

  /** Returns the due notices that no append superseded in this turn. */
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
    // A due notice is not deferred again, or a stream of notices could delay the last one forever.
    const waiting = this.#due.has(to) ? this.#due : this.#held;
    waiting.set(to, notice);
  }

  /** Drops the notices that an append at the same or a later log position makes redundant. */
  #supersede(append: Message): void {
    const { to } = append;
    for (const waiting of [this.#held, this.#due]) {
      const notice = waiting.get(to);
      if (notice !== undefined && supersedes(append, notice)) waiting.delete(to);
    }
    const later = this.#later.get(to);
    if (later !== undefined && supersedes(append, later.notice)) this.#later.delete(to);
  }

  /**
   * A heartbeat carries the commit index only as far as the peer has acknowledged. While entries are in flight, the notice is
   * kept to ask for their acknowledgement.
   */
  #supersedeLater({ to, commit }: Message): void {
    const later = this.#later.get(to);
    if (later !== undefined && commit >= later.notice.commit && commit >= later.notice.index)
      this.#later.delete(to);
  }

  /** Schedules the deferred notice for the next turn. */
  #releaseNow(to: NodeId): void {
    const later = this.#later.get(to);
    if (later === undefined) return;
    this.#later.delete(to);
    this.#held.set(to, later.notice);
    this.#options.wake();
  }

  /** Uses one timer for all peers. Under steady writes it finds no overdue notice. */
  #watch(delayMs: number): void {
    this.#cancelTimer ??= this.#options.clock.after(delayMs, () => {
      this.#cancelTimer = undefined;
      const nowMs = this.#options.clock.nowMs();
      let nextMs = Number.POSITIVE_INFINITY;
      for (const [to, { sinceMs }] of this.#later) {
        const remainingMs = sinceMs + COMMIT_NOTICE_DELAY_MS - nowMs;
        // Timers may fire slightly early relative to the clock.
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
