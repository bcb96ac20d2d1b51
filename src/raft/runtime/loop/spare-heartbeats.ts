// Every round of reads makes the leader broadcast heartbeats, although a majority is enough to confirm it. While rounds follow each
// other closely, this sends them only to the voters that responded first. The other peers get the newest heartbeat when those
// voters fall silent, and whenever the fastest voters are determined anew. To Raft, that is only a slow link.

import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import { sameBytes } from "../../../util/bytes.js";
import type { Cancel, Clock } from "../../../util/clock.js";
import type { RawNode } from "../../core/raw-node.js";
import type { NodeId } from "../../core/types.js";

/** A period begins with broadcasts that reach every peer. It lasts at most half a tick, so that no peer misses its leader. */
const MAX_PERIOD_MS = 50;
const FULL_BROADCASTS = 2;
/** The longest delay that a slow or failed voter adds to a read. */
const HOLD_MS = 10;

export class SpareHeartbeats {
  readonly #periodMs: number;
  #periodEndMs = Number.NEGATIVE_INFINITY;
  #broadcasts = 0;
  /** The context of the period's first broadcast. Its responses determine the fastest voters. */
  #raceContext: Uint8Array | undefined;
  readonly #fastest = new Set<NodeId>();
  #isMajority = false;
  #held: Message[] = [];
  #cancelTimer: Cancel | undefined;
  /** Those of the fastest voters that have not responded since the timer was set. */
  readonly #silent = new Set<NodeId>();

  constructor(
    private readonly node: RawNode,
    private readonly clock: Clock,
    tickIntervalMs: number,
    private readonly send: (messages: readonly Message[]) => void,
  ) {
    this.#periodMs = Math.min(MAX_PERIOD_MS, tickIntervalMs / 2);
  }

  /** Returns the messages that must be sent now. */
  hold(messages: readonly Message[]): readonly Message[] {
    const heartbeat = messages.find(isHeartbeat);
    if (heartbeat === undefined) return messages;
    // The new heartbeats supersede those that are held.
    this.#held = [];
    const nowMs = this.clock.nowMs();
    if (nowMs >= this.#periodEndMs) this.#beginPeriod(nowMs, heartbeat);
    this.#broadcasts += 1;
    // A heartbeat without a context confirms no read.
    if (this.#broadcasts <= FULL_BROADCASTS || !this.#isMajority || heartbeat.context.length === 0) {
      this.drop();
      return messages;
    }
    const urgent: Message[] = [];
    for (const message of messages) {
      const isSpare = isHeartbeat(message) && !this.#fastest.has(message.to);
      (isSpare ? this.#held : urgent).push(message);
    }
    // Rounds overlap, so a new one does not show that the last one was confirmed.
    if (this.#held.length > 0 && this.#silent.size === 0) this.#restartTimer();
    return urgent;
  }

  onReceived({ msgType, from, context }: Message): void {
    if (msgType !== MessageType.MsgHeartbeatResponse) return;
    this.#silent.delete(from);
    if (this.#isMajority) return;
    const { id, tracker } = this.node.raft;
    const { voters } = tracker.conf;
    const isInRace = this.#raceContext !== undefined && sameBytes(context, this.#raceContext);
    if (!isInRace || !voters.contains(from)) return;
    this.#fastest.add(from);
    this.#isMajority = voters.voteResult((voter) => voter === id || this.#fastest.has(voter)) === "won";
  }

  drop(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
    this.#held = [];
    this.#silent.clear();
  }

  #restartTimer(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = this.clock.after(Math.min(HOLD_MS, this.#periodMs), this.#release);
    for (const id of this.#fastest) this.#silent.add(id);
  }

  #beginPeriod(nowMs: number, { context }: Message): void {
    this.#periodEndMs = nowMs + this.#periodMs;
    this.#broadcasts = 0;
    this.#raceContext = context;
    this.#fastest.clear();
    this.#isMajority = false;
  }

  readonly #release = (): void => {
    const held = this.#held;
    this.drop();
    this.#periodEndMs = Number.NEGATIVE_INFINITY;
    this.send(held);
  };
}

function isHeartbeat({ msgType }: Message): boolean {
  return msgType === MessageType.MsgHeartbeat;
}
