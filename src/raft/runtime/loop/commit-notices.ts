// Delays commit notices (appends with no entries, only a newer commit index) by one cycle. Under load, the response to one batch
// triggers the next batch, whose append supersedes the notice. The notice is then never sent, stored or acknowledged, which saves
// half of a busy group's messages. Omitting a notice is as safe as losing one.
//
// Sequential writes are more than a cycle apart. A follower with no callers waiting for applied entries marks its acknowledgements
// as deferrable, and its notices then wait for the next append or heartbeat. The core knows nothing of this agreement between
// runtimes. A peer that does not send the mark is notified without the extra delay.

import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import type { Cancel, Clock } from "../../../util/clock.js";
import type { NodeId } from "../../core/types.js";
import { isMarkedDeferrable } from "../signals.js";

/** The maximum delay of a notice: slightly longer than the usual time until the next heartbeat. */
export const COMMIT_NOTICE_DELAY_MS = 150;

interface Peer {
  allowsDelay: boolean;
  /** The newest notice that has not been sent. */
  notice: Message | undefined;
  /** What the notice waits for. */
  until: "endOfCycle" | "nextCycle" | "timeout";
  sinceMs: number;
}

export interface CommitNoticesOptions {
  readonly clock: Pick<Clock, "nowMs" | "after">;
  /** Schedules a cycle. Without one, held notices would never be sent. */
  readonly wake: () => void;
  /** Whether a peer must be notified promptly even if it allows deferral. */
  readonly isUrgent: (to: NodeId) => boolean;
}

export class CommitNotices {
  readonly #peers = new Map<NodeId, Peer>();
  /** Whether a notice may be waiting for a cycle. Most cycles have none. */
  #isPending = false;
  #cancelTimer: Cancel | undefined;

  constructor(private readonly options: CommitNoticesOptions) {}

  /** Records whether the peer allows deferral. An acknowledgement may allow it; a read request never does. */
  onReceived(message: Message): void {
    const { msgType, from } = message;
    if (msgType !== MessageType.MsgAppendResponse && msgType !== MessageType.MsgReadIndex) return;
    const allowsDelay = isMarkedDeferrable(message);
    const peer = allowsDelay ? this.#peerOf(from) : this.#peers.get(from);
    if (peer === undefined) return;
    peer.allowsDelay = allowsDelay;
    if (!allowsDelay && isDelayed(peer)) this.#sendNextCycle(peer);
  }

  /** Holds back the notices and returns the messages to send now. */
  deferNotices(messages: readonly Message[]): readonly Message[] {
    return messages.filter(this.#isSentNow);
  }

  /** Makes the notices of earlier cycles due at the end of this one. */
  beginCycle(): void {
    if (!this.#isPending) return;
    for (const peer of this.#peers.values()) if (peer.until === "nextCycle") peer.until = "endOfCycle";
  }

  /** Returns the due notices that no append superseded in this cycle. */
  endCycle(): readonly Message[] {
    const due: Message[] = [];
    if (!this.#isPending) return due;
    this.#isPending = false;
    for (const peer of this.#peers.values()) {
      if (peer.notice === undefined) continue;
      this.#isPending ||= peer.until === "nextCycle";
      if (peer.until !== "endOfCycle") continue;
      due.push(peer.notice);
      peer.notice = undefined;
    }
    return due;
  }

  halt(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
  }

  #peerOf(id: NodeId): Peer {
    let peer = this.#peers.get(id);
    if (peer === undefined) {
      peer = { allowsDelay: false, notice: undefined, until: "timeout", sinceMs: 0 };
      this.#peers.set(id, peer);
    }
    return peer;
  }

  readonly #isSentNow = (message: Message): boolean => {
    if (isNotice(message)) {
      this.#defer(message);
      return false;
    }
    const peer = this.#peers.get(message.to);
    if (peer !== undefined && supersedes(message, peer)) peer.notice = undefined;
    return true;
  };

  #defer(notice: Message): void {
    const peer = this.#peerOf(notice.to);
    const isFirst = peer.notice === undefined;
    peer.notice = notice;
    // A notice inherits the deadline of the one that it replaces, or a stream of notices could delay the last one forever.
    if (!isFirst && peer.until !== "timeout") return;
    if (!peer.allowsDelay || this.options.isUrgent(notice.to)) this.#sendNextCycle(peer);
    else if (isFirst) {
      peer.until = "timeout";
      peer.sinceMs = this.options.clock.nowMs();
      this.#watch(COMMIT_NOTICE_DELAY_MS);
    }
  }

  #sendNextCycle(peer: Peer): void {
    peer.until = "nextCycle";
    this.#isPending = true;
    this.options.wake();
  }

  /** Uses one timer for all peers. Under steady writes it finds no overdue notice. */
  #watch(delayMs: number): void {
    this.#cancelTimer ??= this.options.clock.after(delayMs, this.#sendOverdue);
  }

  readonly #sendOverdue = (): void => {
    this.#cancelTimer = undefined;
    const nowMs = this.options.clock.nowMs();
    let nextMs = Number.POSITIVE_INFINITY;
    for (const peer of this.#peers.values()) {
      if (!isDelayed(peer)) continue;
      const remainingMs = peer.sinceMs + COMMIT_NOTICE_DELAY_MS - nowMs;
      // Timers may fire slightly early relative to the clock.
      if (remainingMs < 1) this.#sendNextCycle(peer);
      else nextMs = Math.min(nextMs, remainingMs);
    }
    if (nextMs !== Number.POSITIVE_INFINITY) this.#watch(nextMs);
  };
}

function isDelayed({ notice, until }: Peer): boolean {
  return notice !== undefined && until === "timeout";
}

function isNotice({ msgType, entries }: Message): boolean {
  return msgType === MessageType.MsgAppend && entries.length === 0;
}

/**
 * An append at the same or a later log position makes a notice redundant. A heartbeat carries the commit index only as far as the
 * peer has acknowledged, so while entries are in flight, the notice is kept to ask for their acknowledgement.
 */
function supersedes({ msgType, term, index, commit }: Message, { notice, until }: Peer): boolean {
  if (notice === undefined || commit < notice.commit) return false;
  if (msgType === MessageType.MsgAppend) return term >= notice.term && index >= notice.index;
  return msgType === MessageType.MsgHeartbeat && until === "timeout" && commit >= notice.index;
}
