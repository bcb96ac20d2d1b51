// Puts an idle group to sleep: no member counts ticks, and no heartbeats are sent. `PeerLiveness` tracks the processes instead,
// for all groups at once. To Raft, time simply stands still:
//
// - The leader stays the leader. A node that wants to replace it needs votes, and its requests wake the members.
// - A sleeping follower keeps refusing votes. That only makes leases safer, since they are measured in real time.
// - A node wakes on any message except those of the sleep protocol, on any call, and on the loss of a process that it depends on.
// - A node that wakes by itself wakes the others with `WAKE_UP`. No node stays awake alone for long, and a leader that has
//   stopped while its process lives on is detected.

import { newMessage } from "../../core/messages.js";
import { leaderOf } from "../../core/raft/state.js";
import type { RawNode } from "../../core/raw-node.js";
import { NO_NODE, type NodeId } from "../../core/types.js";
import { type Message, MessageType } from "../../gen/eraftpb_pb.js";
import { type Failover, isFromLeader } from "../failover.js";
import type { Ticker } from "../loop/ticker.js";
import type { Peers } from "../membership/peers.js";
import type { NodeContext } from "../node-context.js";
import type { Cancel, PeerLiveness } from "../ports.js";
import { confirmsRead, encodeAsleep, READY, readSleepRequest, says, WAKE_UP } from "../signals.js";
import { Agreement } from "./agreement.js";

export interface SleepParts {
  readonly id: NodeId;
  readonly node: RawNode;
  readonly liveness: PeerLiveness;
  readonly ticker: Pick<Ticker, "start" | "stop">;
  readonly peers: Pick<Peers, "pause" | "resume">;
  /** Whether this node was removed from the group. */
  readonly isRemoved: () => boolean;
  /** Whether the node has work besides its log and its calls. */
  readonly isBusy: () => boolean;
  readonly failover: Pick<Failover, "leaderLost" | "leaderResigned" | "nameSuccessor">;
  readonly randomInt: (min: number, max: number) => number;
  readonly send: (messages: readonly Message[]) => void;
}

const NO_MARK: Uint8Array = new Uint8Array(0);

export class Sleep {
  readonly #agreement: Agreement;
  readonly #unwatch: Cancel;
  #isAsleep = false;
  /** True if something other than a queued message or a pending call requires waking up. */
  #isInterrupted = false;
  /** The context of this node's heartbeat responses while it sleeps. */
  #asleepMark = NO_MARK;

  constructor(
    private readonly context: Pick<NodeContext, "calls" | "wake">,
    private readonly parts: SleepParts,
  ) {
    this.#agreement = new Agreement(parts);
    this.#unwatch = parts.liveness.watch((id, isAlive) => this.#livenessChanged(id, isAlive));
  }

  get isAsleep(): boolean {
    return this.#isAsleep;
  }

  halt(): void {
    this.#unwatch();
  }

  /** Wakes the node, for example for a client's call, since the leader may be gone. */
  interrupt(): void {
    if (!this.#isAsleep || this.#isInterrupted) return;
    this.#isInterrupted = true;
    this.context.wake();
  }

  /** Must be called before the core is fed new input. */
  beginTurn(): void {
    if (this.#isInterrupted || !this.context.calls.isEmpty) this.#wakeUp();
    this.#isInterrupted = false;
  }

  /** Must be called after the core has stepped a peer's message. */
  received(message: Message): void {
    const { raft } = this.parts.node;
    const isOfTerm = message.term === raft.term;
    if (isOfTerm && message.msgType === MessageType.MsgHeartbeatResponse && this.#handleResponse(message))
      return;
    const isLeaders = isFromLeader(this.parts.node, message);
    if (isLeaders && this.#sleepsOnRequest(message)) return;
    this.#wakeUp(isLeaders || says(message, WAKE_UP));
  }

  /** Must be called after the core has counted a tick. */
  ticked(): void {
    const { raft } = this.parts.node;
    if (raft.role.kind === "leader") {
      this.#agreement.ticked(this.#isIdle());
      if (this.#agreement.isComplete) this.#fallAsleep();
      return;
    }
    // A node that waits to be added, or was removed, sleeps until a message arrives.
    if (this.parts.isRemoved() || (raft.tracker.ids().length === 0 && this.#isIdle())) {
      this.#asleepMark = NO_MARK;
      this.#fallAsleep();
      return;
    }
    if (raft.role.kind === "follower" && this.#hasWaited(raft.electionElapsed)) this.#wakePeers();
  }

  /** Writes the sleep signals into heartbeats and their responses. */
  mark(messages: readonly Message[]): void {
    for (const message of messages) {
      if (confirmsRead(message)) continue;
      if (message.msgType === MessageType.MsgHeartbeat) message.context = this.#agreement.mark ?? NO_MARK;
      if (message.msgType === MessageType.MsgHeartbeatResponse) message.context = this.#ownMark();
    }
  }

  /**
   * Notifies the other members that this node is no longer the leader, although its process is alive. Must be called when the
   * node ends.
   */
  resign(): void {
    if (this.parts.node.raft.role.kind === "leader") this.#wakePeers();
  }

  #livenessChanged(id: NodeId, isAlive: boolean): void {
    const { raft } = this.parts.node;
    if (raft.tracker.get(id) === undefined) return;
    this.#agreement.reset();
    if (raft.role.kind === "leader") {
      // A returning member may need entries. A leader without a quorum must wake to detect that it has lost it.
      if (isAlive || !this.#hasAliveQuorum()) this.interrupt();
    } else if (!isAlive && id === leaderOf(raft)) {
      this.parts.failover.leaderLost();
      this.#isInterrupted = true;
      this.context.wake();
    }
  }

  #hasAliveQuorum(): boolean {
    const { id: self, node, liveness } = this.parts;
    const { tracker } = node.raft;
    return tracker.hasQuorum(new Set(tracker.ids().filter((id) => id === self || liveness.isAlive(id))));
  }

  /** Whether the whole log is committed, applied and durable, and no call is pending. */
  #isIdle(): boolean {
    const { log } = this.parts.node.raft;
    const lastIndex = log.lastIndex();
    const isWaiting = this.context.calls.isEmpty && !this.parts.isBusy();
    return log.applied === lastIndex && log.persisted === lastIndex && isWaiting;
  }

  #maySleep(): boolean {
    const { node, liveness } = this.parts;
    const { pendingRequestSnapshot, wantsSnapshot } = node.raft;
    const leader = leaderOf(node.raft);
    const isComplete = pendingRequestSnapshot === 0n && !wantsSnapshot;
    return leader !== NO_NODE && liveness.isAlive(leader) && isComplete && this.#isIdle();
  }

  /** Handles a heartbeat response. Returns false if this node must wake because the sender is awake. */
  #handleResponse(message: Message): boolean {
    const { raft } = this.parts.node;
    const isWakeUp = says(message, WAKE_UP);
    if (raft.role.kind !== "leader") {
      if (isWakeUp && message.from === leaderOf(raft)) this.parts.failover.leaderResigned();
      return false;
    }
    // An awake leader sends its next heartbeat soon anyway.
    if (isWakeUp) return !this.#isAsleep;
    if (!this.#agreement.responded(message)) return false;
    if (!this.#isAsleep && this.#isIdle() && this.#agreement.isComplete) this.#fallAsleep();
    return true;
  }

  #sleepsOnRequest(message: Message): boolean {
    const rest = message.msgType === MessageType.MsgHeartbeat ? readSleepRequest(message) : undefined;
    if (rest === undefined || !this.#maySleep()) return false;
    this.#asleepMark = encodeAsleep(rest.round);
    this.parts.failover.nameSuccessor(rest.successor);
    if (!this.#isAsleep) this.#fallAsleep();
    return true;
  }

  #ownMark(): Uint8Array {
    if (this.#isAsleep) return this.#asleepMark;
    return this.#maySleep() ? READY : NO_MARK;
  }

  #fallAsleep(): void {
    const { node, peers, ticker } = this.parts;
    this.#isAsleep = true;
    ticker.stop();
    peers.pause();
    node.maybeFreeInflightBuffers();
  }

  /** `othersAreAwake` is true if the sender that woke this node has woken the others too. */
  #wakeUp(othersAreAwake = false): void {
    this.#agreement.reset();
    if (!this.#isAsleep) return;
    const { node, peers, ticker } = this.parts;
    this.#isAsleep = false;
    ticker.start();
    peers.resume();
    if (node.raft.role.kind === "leader") node.ping();
    else if (!othersAreAwake) this.#wakePeers();
  }

  /** Whether heartbeats have been missing for so long that an election is near. The leader may just be asleep. */
  #hasWaited(elapsedTicks: number): boolean {
    const { electionTick, heartbeatTick } = this.parts.node.raft.settings;
    return elapsedTicks > 0 && elapsedTicks % Math.max(Math.ceil(electionTick / 2), 2 * heartbeatTick) === 0;
  }

  #wakePeers(): void {
    const { id: self, node, liveness, isRemoved, send } = this.parts;
    const { term, log, tracker } = node.raft;
    const others = tracker.ids().filter((id) => id !== self && liveness.isAlive(id));
    if (term === 0n || others.length === 0 || isRemoved()) return;
    const fields = { from: self, term, commit: log.committed, context: WAKE_UP };
    send(others.map((id) => newMessage(MessageType.MsgHeartbeatResponse, id, fields)));
  }
}
