// Puts an idle group to sleep: no member counts ticks, and no heartbeats are sent. `PeerLiveness` tracks the processes instead,
// for all groups at once. To Raft, time simply stands still:
//
// - The leader stays the leader. A node that wants to replace it needs votes, and its requests wake the members.
// - A sleeping follower keeps refusing votes. That only makes leases safer, since they are measured in real time.
// - Writes and reads need no ticks, so the group serves them asleep. It wakes if they do not finish soon.
// - Any other call or message wakes a node at once.
// - A start, and the loss or return of a process, concern thousands of groups. They wake in turns, through `GroupQueue`.
// - A node that wakes by itself wakes the others with `WAKE_UP`. No node stays awake alone for long, and a leader that has
//   stopped while its process lives on is detected.

import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import { newMessage } from "../../core/messages.js";
import { leaderOf } from "../../core/raft/state.js";
import { NO_NODE, type NodeId, type Term } from "../../core/types.js";
import type { TurnReason } from "../../shared/group-queue.js";
import { isFromLeader, type LeaderLossDetector } from "../leader-loss.js";
import type { Ticker } from "../loop/ticker.js";
import { BOOTSTRAP_TERM } from "../membership/membership.js";
import type { Peers } from "../membership/peers.js";
import { asksForVote, isRoutine } from "../message-kinds.js";
import type { NodeContext } from "../node-context.js";
import type { Cancel, PeerLiveness } from "../ports.js";
import {
  confirmsRead,
  encodeAsleep,
  INTRODUCTION,
  INTRODUCTION_RESPONSE,
  markWorksAsleep,
  READY,
  readSleepRequest,
  says,
  WAKE_UP,
} from "../signals.js";
import { Agreement, type AgreementParts } from "./agreement.js";
import { Alarm, type AlarmParts } from "./alarm.js";
import { FormerLeaders } from "./former-leaders.js";
import { LeaderSearch, type LeaderSearchParts } from "./leader-search.js";
import { Watchdog } from "./watchdog.js";

export interface SleepParts extends AgreementParts, LeaderSearchParts, Pick<AlarmParts, "queue"> {
  readonly liveness: PeerLiveness;
  readonly ticker: Pick<Ticker, "start" | "stop">;
  readonly peers: Pick<Peers, "isActive" | "pause" | "resume">;
  /** Whether this node was removed from the group. */
  readonly isRemoved: () => boolean;
  /** Whether the node has work besides its log and its calls. */
  readonly isBusy: () => boolean;
  readonly isFitToLead: () => boolean;
  /** Called instead of ticks: when the node falls asleep, and shortly after it has worked asleep. */
  readonly rested: () => void;
  readonly leaderLoss: Pick<
    LeaderLossDetector,
    "leaderLost" | "leaderResigned" | "leaderReturned" | "nameSuccessor"
  >;
  readonly send: (messages: readonly Message[]) => void;
}

/** Work that takes this share of an election timeout wakes the node. With the default timeout, commit notices arrive sooner. */
const OVERDUE_SHARE = 0.3;
/** A group is in use for this many election timeouts after a call. Finding that a silent process is lost takes more than one. */
const IN_USE_TIMEOUTS = 2;
const NO_MARK: Uint8Array = new Uint8Array(0);

export class Sleep {
  readonly #agreement: Agreement;
  readonly #alarm: Alarm;
  readonly #watchdog: Watchdog;
  readonly #formerLeaders: FormerLeaders;
  readonly #unwatch: Cancel;
  /** The core's role, term and leader when the node fell asleep. Undefined while it is awake. */
  #slept: { readonly role: string; readonly term: Term; readonly leader: NodeId } | undefined;
  /** True if the node wakes in its next turn. */
  #isInterrupted = false;
  #isHalted = false;
  /** The context of this node's heartbeat responses while it sleeps. */
  #asleepMark = NO_MARK;
  /** What has happened to this follower's leader since its last message. */
  #leaderFate: "lost" | "resigned" | undefined;
  /** When the members that sleep with this leader stopped being a quorum. */
  #quorumLostMs: number | undefined;
  #search: LeaderSearch | undefined;
  #askedToSleepMs = Number.NEGATIVE_INFINITY;
  #usedMs = Number.NEGATIVE_INFINITY;

  constructor(
    private readonly context: Pick<NodeContext, "calls" | "clock" | "wake">,
    private readonly parts: SleepParts,
  ) {
    const { node, queue, peers, liveness, electionTimeoutMs } = parts;
    this.#agreement = new Agreement(parts, (id) => this.#alarm.isPostponed && !peers.isActive(id));
    this.#alarm = new Alarm({ node, queue, ring: () => this.#takeTurn() });
    this.#watchdog = new Watchdog({
      clock: context.clock,
      timeoutMs: OVERDUE_SHARE * electionTimeoutMs,
      isFinished: () => this.#isIdle() && this.#agreement.isReplicated,
      checked: () => (this.#watchdog.isOverdue ? this.#setAlarm() : parts.rested()),
    });
    this.#formerLeaders = new FormerLeaders(parts);
    this.#unwatch = liveness.watch((id, isAlive) => this.#livenessChanged(id, isAlive));
  }

  get isAsleep(): boolean {
    return this.#slept !== undefined;
  }

  /** Whether the node sleeps, and has seen no write or read for so long that all commit notices have arrived. */
  get isUnused(): boolean {
    return this.isAsleep && !this.#isHalted && !this.#isInUse();
  }

  /** A member begins asleep, and looks for its leader when its turn comes. */
  begin(): void {
    if (this.#isOutsider()) {
      this.parts.ticker.start();
      return;
    }
    this.#fallAsleep();
    this.#alarm.set("catchUp");
  }

  halt(): void {
    this.#isHalted = true;
    this.#unwatch();
    this.#alarm.clear();
    this.#watchdog.stop();
  }

  /** Wakes the node for a caller, ahead of the queue. */
  interrupt(): void {
    this.#usedMs = this.context.clock.nowMs();
    this.#wakeSoon();
  }

  /** Must be called before a write or a read. It wakes the node only if the group cannot serve them asleep. */
  use(): void {
    this.#usedMs = this.context.clock.nowMs();
    if (!this.isAsleep || this.#isHalted) return;
    if (this.#worksAsleep() && !this.#needsSuccessor()) this.#watchdog.watch();
    else this.#wakeSoon();
  }

  /** Wakes the node after a call has failed. If the leader seems alive, overload is the likely cause, so the node waits for a turn. */
  callFailed(): void {
    this.use();
    if (!this.isAsleep || this.#isHalted) return;
    this.#watchdog.failed();
    this.#setAlarm();
  }

  /** Must be called before the core is fed new input. */
  beginTurn(): void {
    if (this.#isInterrupted) this.#wakeUp();
    this.#isInterrupted = false;
    if (this.isAsleep && this.#hasLeader()) this.#watchdog.watch();
  }

  /** Must be called after the core has been fed. */
  endTurn(): void {
    const { node, isBusy } = this.parts;
    // An election needs ticks, whatever has started it.
    if (this.isAsleep && !this.#isUnchanged()) this.#wakeUp(true);
    const { returned } = this.#formerLeaders;
    if (returned.length > 0) this.#wakePeers(returned);
    // A group that nobody uses makes room for the next one as soon as it can.
    if (this.isAsleep || node.raft.role.kind !== "leader" || this.#isInUse() || isBusy()) return;
    if (this.#agreement.requestEarly()) node.ping();
  }

  /** Must be called after the core has stepped a peer's message. */
  received(message: Message): void {
    if (this.#sleepsThrough(message)) return;
    const { node } = this.parts;
    const isOfTerm = message.term === node.raft.term;
    if (isOfTerm && message.msgType === MessageType.MsgHeartbeatResponse && this.#handleResponse(message))
      return;
    const isLeaders = isFromLeader(node, message);
    if (isLeaders || (isOfTerm && node.raft.role.kind === "leader")) this.#leaderConfirmed();
    if (isLeaders && this.#sleepsOnRequest(message)) return;
    const isWakeUp = says(message, WAKE_UP);
    // A node without a leader responds to a wake-up signal, so that the members find out that they have none.
    this.#wakeUp(isLeaders || (this.#hasLeader() ? isWakeUp : asksForVote(message)));
    if (isWakeUp && this.#search?.reportedNoLeader(message.from, this.context.clock.nowMs()))
      this.#search = undefined;
  }

  /** Must be called after the core has learned that a message to this peer was lost. */
  unreachable(id: NodeId): void {
    const { node, leaderLoss } = this.parts;
    const isLeader = id === leaderOf(node.raft);
    // The leader's process has returned without this group.
    if (isLeader && this.#leaderFate === "lost") leaderLoss.leaderLost();
    if (!this.isAsleep || !(isLeader || this.#agreement.isAsleep(id))) return;
    this.#watchdog.failed();
    this.#setAlarm();
  }

  /** Must be called after the core has counted a tick. */
  ticked(): void {
    const { raft } = this.parts.node;
    if (this.#alarm.ticked()) this.#turnExpired();
    if (raft.role.kind === "leader") {
      this.#agreement.ticked(this.#isIdle() && !this.#needsSuccessor());
      if (this.#agreement.isComplete) this.#fallAsleep();
      return;
    }
    // A node that waits to be added, or was removed, sleeps until a message arrives.
    if (this.#isOutsider() ? this.parts.isRemoved() || this.#isIdle() : this.#yieldsTurn()) {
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
      if (message.msgType !== MessageType.MsgHeartbeatResponse) continue;
      message.context = this.#ownMark();
      if (message.context !== NO_MARK) markWorksAsleep(message);
    }
  }

  /**
   * Notifies the other members that this node is gone, although its process is alive. Must be called when the node ends. A
   * follower does so only if it fails while in use, because the end of a process must not wake all its groups at once.
   */
  resign(hasFailed = false): void {
    const isMissed = hasFailed && this.isAsleep && this.#isInUse();
    if (isMissed || this.parts.node.raft.role.kind === "leader") this.#wakePeers();
  }

  #livenessChanged(id: NodeId, isAlive: boolean): void {
    const { node, leaderLoss } = this.parts;
    const { raft } = node;
    if (raft.tracker.get(id) === undefined) return;
    if (!this.isAsleep) this.#agreement.reset();
    else if (raft.role.kind === "leader" && !isAlive) {
      this.#agreement.forget(id);
      if (!this.#hasQuorum((peer) => this.#agreement.isAsleep(peer)))
        this.#quorumLostMs ??= this.context.clock.nowMs();
    }
    if (!isAlive && id === leaderOf(raft)) {
      this.#leaderFate ??= "lost";
      this.#formerLeaders.add(id);
      leaderLoss.leaderLost();
      if (!this.isAsleep) this.context.wake();
    } else if (id === leaderOf(raft)) {
      // The process may only have stalled. Elections in all its groups would then add to its load.
      leaderLoss.leaderReturned();
    }
    this.#setAlarm();
  }

  /** Why this sleeping node needs to wake, if it does. */
  #need(): TurnReason | undefined {
    if (this.#isOutsider()) return undefined;
    if (!this.#hasLeader()) return this.#hasAliveQuorum() ? "catchUp" : "retry";
    if (this.#isLeaderInDoubt()) return this.#isInUse() ? "caller" : "leader";
    if (this.#watchdog.isOverdue) return this.context.calls.isEmpty ? "overdue" : "caller";
    return this.#lacksMember() || this.#formerLeaders.returned.length > 0 ? "catchUp" : undefined;
  }

  #setAlarm(): void {
    const reason = this.isAsleep && !this.#isInterrupted ? this.#need() : undefined;
    if (reason !== undefined) this.#alarm.set(reason);
  }

  #takeTurn(): boolean {
    if (this.isAsleep && this.#need() === undefined) return false;
    this.#wakeSoon();
    return true;
  }

  /** A group that still lacks its leader or a member may never get it, so it must take turns with others of its kind. */
  #turnExpired(): void {
    const { node, liveness, peers } = this.parts;
    const { role, tracker } = node.raft;
    const isSilent = (id: NodeId): boolean => liveness.isAlive(id) && !peers.isActive(id);
    const isStuck = role.kind === "leader" ? tracker.ids().some(isSilent) : !this.#hasLeader();
    if (isStuck) this.#alarm.set("retry");
    else this.#alarm.clear();
  }

  /** Whether this node stops looking for a leader until its next turn. */
  #yieldsTurn(): boolean {
    if (this.#hasLeader() || this.#isInUse()) return false;
    if (!this.#alarm.isRetrying && !this.#hasAliveQuorum()) this.#alarm.set("retry");
    return this.#alarm.isPostponed;
  }

  #leaderConfirmed(): void {
    // A message that was sent before a resignation may arrive after it.
    if (this.#leaderFate === "lost") this.#leaderFate = undefined;
    this.#search = undefined;
    this.#alarm.leaderConfirmed();
  }

  #sleepsThrough(message: Message): boolean {
    if (!this.isAsleep || !this.#isUnchanged()) return false;
    const { raft } = this.parts.node;
    const { from, term, msgType } = message;
    // The members of a new group introduce themselves one by one.
    if (!this.#hasLeader()) return says(message, INTRODUCTION) || says(message, INTRODUCTION_RESPONSE);
    // The leader has probably acted on the same signal already. If not, the sender repeats it.
    if (says(message, WAKE_UP) && from !== leaderOf(raft) && !this.#isLeaderInDoubt())
      return (
        this.context.clock.nowMs() - this.#askedToSleepMs < OVERDUE_SHARE * this.parts.electionTimeoutMs &&
        raft.role.kind === "follower"
      );
    if (!isRoutine(message) || (term !== raft.term && msgType !== MessageType.MsgReadIndex)) return false;
    if (!this.#worksAsleep() || !(from === leaderOf(raft) || this.#agreement.isAsleep(from))) return false;
    this.#usedMs = this.context.clock.nowMs();
    return true;
  }

  #worksAsleep(): boolean {
    return (
      this.#hasLeader() && !this.#isLeaderInDoubt() && !this.#isOutsider() && this.#agreement.worksAsleep
    );
  }

  #isUnchanged(): boolean {
    const { raft } = this.parts.node;
    const slept = this.#slept;
    return slept?.role === raft.role.kind && slept.term === raft.term && slept.leader === leaderOf(raft);
  }

  #hasLeader(): boolean {
    return leaderOf(this.parts.node.raft) !== NO_NODE;
  }

  #isLeaderInDoubt(): boolean {
    return this.#leaderFate !== undefined || this.#quorumLostMs !== undefined;
  }

  /** Only a leader that is awake transfers leadership by itself. */
  #needsSuccessor(): boolean {
    return this.parts.node.raft.role.kind === "leader" && !this.parts.isFitToLead() && this.#isInUse();
  }

  #lacksMember(): boolean {
    return this.parts.node.raft.role.kind === "leader" && this.#agreement.lacksMember;
  }

  #isOutsider(): boolean {
    return this.parts.isRemoved() || this.parts.node.raft.tracker.ids().length === 0;
  }

  #isInUse(): boolean {
    const { calls, clock } = this.context;
    return !calls.isEmpty || clock.nowMs() - this.#usedMs < IN_USE_TIMEOUTS * this.parts.electionTimeoutMs;
  }

  #hasAliveQuorum(): boolean {
    return this.#hasQuorum((id) => this.parts.liveness.isAlive(id));
  }

  #hasQuorum(counts: (peer: NodeId) => boolean): boolean {
    const { id: self, tracker } = this.parts.node.raft;
    return tracker.hasQuorum(new Set(tracker.ids().filter((id) => id === self || counts(id))));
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
      if (!isWakeUp || message.from !== leaderOf(raft)) return false;
      if (!this.isAsleep) {
        this.parts.leaderLoss.leaderResigned();
        return false;
      }
      // A process that fails or stops resigns in all its groups at once.
      this.#leaderFate = "resigned";
      this.#setAlarm();
      return true;
    }
    if (isWakeUp) {
      this.#agreement.forget(message.from);
      // An awake leader sends its next heartbeat soon anyway.
      return !this.isAsleep;
    }
    if (!this.#agreement.responded(message)) return false;
    if (!this.isAsleep && this.#isIdle() && this.#agreement.isComplete) this.#fallAsleep();
    return true;
  }

  #sleepsOnRequest(message: Message): boolean {
    const rest = message.msgType === MessageType.MsgHeartbeat ? readSleepRequest(message) : undefined;
    if (rest === undefined || this.#isLeaderInDoubt() || !this.#maySleep()) return false;
    this.#askedToSleepMs = this.context.clock.nowMs();
    this.#asleepMark = encodeAsleep(rest.round);
    this.parts.leaderLoss.nameSuccessor(rest.successor);
    if (!this.isAsleep) this.#fallAsleep();
    return true;
  }

  #ownMark(): Uint8Array {
    if (this.isAsleep) return this.#asleepMark;
    return this.#maySleep() ? READY : NO_MARK;
  }

  #fallAsleep(): void {
    const { node, peers, ticker, rested } = this.parts;
    const { raft } = node;
    this.#slept = { role: raft.role.kind, term: raft.term, leader: leaderOf(raft) };
    this.#leaderFate = undefined;
    this.#search = this.#hasLeader() ? undefined : new LeaderSearch(this.parts, this.context.clock.nowMs());
    if (this.#need() === undefined) this.#alarm.clear();
    ticker.stop();
    peers.pause();
    node.maybeFreeInflightBuffers();
    rested();
  }

  #wakeSoon(): void {
    if (!this.isAsleep || this.#isInterrupted) return;
    this.#isInterrupted = true;
    this.context.wake();
  }

  /** `othersAreAwake` is true if the sender that woke this node has woken the others too. */
  #wakeUp(othersAreAwake = false): void {
    this.#agreement.reset();
    if (!this.isAsleep) return;
    const { node, peers, ticker, leaderLoss } = this.parts;
    this.#slept = undefined;
    this.#alarm.woke();
    this.#agreement.woke(this.#isInUse());
    this.#watchdog.stop();
    ticker.start();
    peers.resume();
    this.#countTicksWithoutQuorum();
    if (this.#leaderFate === "resigned") {
      this.#leaderFate = undefined;
      leaderLoss.leaderResigned();
    }
    const { role, term } = node.raft;
    if (role.kind === "leader") node.ping();
    // A candidate may still win its term, so it must not send what would count as its resignation.
    else if (!othersAreAwake && role.kind !== "candidate" && term > BOOTSTRAP_TERM) this.#wakePeers();
  }

  /** A leader that has waited for its turn without a quorum steps down no later than if it had been awake. */
  #countTicksWithoutQuorum(): void {
    const { node, electionTimeoutMs } = this.parts;
    const lostMs = this.#quorumLostMs;
    this.#quorumLostMs = undefined;
    if (lostMs === undefined || this.#hasAliveQuorum()) return;
    // The core checks the quorum once per election timeout, and the first check still counts earlier responses.
    const timeouts = Math.min((this.context.clock.nowMs() - lostMs) / electionTimeoutMs, 2);
    const ticks = Math.floor(timeouts * node.raft.settings.electionTick);
    for (let tick = 0; tick < ticks && this.#hasLeader(); tick += 1) node.tick();
  }

  /** Whether heartbeats have been missing for so long that an election is near. The leader may just be asleep. */
  #hasWaited(elapsedTicks: number): boolean {
    const { electionTick, heartbeatTick } = this.parts.node.raft.settings;
    return elapsedTicks > 0 && elapsedTicks % Math.max(Math.ceil(electionTick / 2), 2 * heartbeatTick) === 0;
  }

  #wakePeers(peers = this.parts.node.raft.tracker.ids()): void {
    const { id: self, node, liveness, isRemoved, send } = this.parts;
    const { term, log } = node.raft;
    const others = peers.filter((id) => id !== self && liveness.isAlive(id));
    this.#formerLeaders.forget(others);
    if (term === 0n || others.length === 0 || isRemoved()) return;
    const fields = { from: self, term, commit: log.committed, context: WAKE_UP };
    send(others.map((id) => newMessage(MessageType.MsgHeartbeatResponse, id, fields)));
  }
}
