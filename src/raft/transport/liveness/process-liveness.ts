// Tracks whether peer processes are alive, for all groups at once. A process is alive while it both sends requests and responds
// to this one's. An empty envelope, which the peer must confirm, is sent four times per election timeout.
//
// | observation | conclusion |
// | --- | --- |
// | either direction has been silent for an election timeout | lost |
// | its connection ended, and nothing listens at its address | lost, immediately |
// | its connection ended, and a new one exists | no change |
// | it responds late, or reports that it has no capacity | no change: it is busy |
// | it has a new incarnation | lost, then alive |
// | since its return, it has only responded, while another peer is alive or this process leads it | alive for one election timeout, after 4, 8, 16 and so on |
//
// Time is counted in ticks of this process, so a local stall does not count.

import type { FailureClass } from "../../../rpc/transport-errors.js";
import type { Cancel, Clock } from "../../../util/clock.js";
import type { NodeId } from "../../core/types.js";
import type { PeerLiveness } from "../../runtime/ports/transport.js";
import { GroupQueue } from "../../shared/group-queue.js";

export interface ProcessLivenessOptions {
  readonly clock: Clock;
  readonly electionTimeoutMs: number;
  /** Returns the processes to watch. */
  readonly peers: () => Iterable<NodeId>;
  /** Sends an empty request. Its outcome is reported through `responded` or `failed`. */
  readonly sendHeartbeat: (to: NodeId) => void;
}

interface PeerState {
  /** Ticks since the last traffic in each direction. */
  ticksSinceRequest: number;
  ticksSinceResponse: number;
  /** Ticks since it began to respond. Undefined once it has also sent a request. */
  ticksUnacquainted: number | undefined;
  /** Whether a heartbeat is in flight. */
  isProbing: boolean;
  /** Whether an unscheduled heartbeat was sent since the last tick. */
  hasProbedEarly: boolean;
}

const TICKS_PER_TIMEOUT = 4;
/** A process that knows this one sends a request sooner, even while it starts. */
const FIRST_INTRODUCTION_TICKS = 4 * TICKS_PER_TIMEOUT;

export class ProcessLiveness implements PeerLiveness {
  readonly queue: GroupQueue;
  readonly #options: ProcessLivenessOptions;
  readonly #notifier: LivenessNotifier;
  readonly #peers = new Map<NodeId, PeerState>();
  readonly #leadChecks = new Set<(id: NodeId) => boolean>();
  #stopTicks: Cancel | undefined;

  constructor(options: ProcessLivenessOptions) {
    this.#options = options;
    this.queue = new GroupQueue(options.clock, options.electionTimeoutMs);
    this.#notifier = new LivenessNotifier(options.clock);
  }

  get isWatched(): boolean {
    return this.#notifier.size > 0;
  }

  isAlive(id: NodeId): boolean {
    return this.#notifier.isAlive(id);
  }

  /** Heartbeats start with the first listener. */
  watch(listener: (id: NodeId, isAlive: boolean) => void, leads?: (id: NodeId) => boolean): Cancel {
    const { clock, electionTimeoutMs } = this.#options;
    const cancel = this.#notifier.add(listener);
    if (leads !== undefined) this.#leadChecks.add(leads);
    if (this.#stopTicks === undefined) {
      this.#stopTicks = clock.every(electionTimeoutMs / TICKS_PER_TIMEOUT, () => this.#tick());
      clock.soon(() => this.#tick());
    }
    return () => {
      cancel();
      if (leads !== undefined) this.#leadChecks.delete(leads);
      if (this.#notifier.size === 0) this.close();
    };
  }

  close(): void {
    this.#stopTicks?.();
    this.#stopTicks = undefined;
    for (const id of this.#peers.keys()) this.#notifier.forget(id);
    this.#peers.clear();
  }

  /** Records that a request from the peer has arrived. */
  received(id: NodeId): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    peer.ticksSinceRequest = 0;
    peer.ticksUnacquainted = undefined;
    // The peer may have just started.
    if (peer.ticksSinceResponse > TICKS_PER_TIMEOUT) this.#probeNow(id, peer);
    this.#update(id, peer);
  }

  /** Records a response from the peer, successful or not. */
  responded(id: NodeId): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    peer.ticksSinceResponse = 0;
    peer.isProbing = false;
    this.#update(id, peer);
  }

  failed(id: NodeId, failure: FailureClass): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    peer.isProbing = false;
    // Another node may have its address.
    if (failure === "rejected") peer.ticksUnacquainted &&= 0;
    if (failure === "busy" || failure === "tooLarge" || failure === "rejected") this.responded(id);
    else if (failure === "refused") this.#markLost(id, peer);
  }

  /** Records that the connection to the peer has ended. */
  disconnected(id: NodeId): void {
    const peer = this.#peers.get(id);
    if (peer === undefined || !this.isAlive(id)) return;
    peer.isProbing = false;
    this.#probeNow(id, peer);
  }

  restarted(id: NodeId): void {
    if (!this.isAlive(id)) return;
    this.#notifier.update(id, false);
    this.#notifier.update(id, true);
  }

  #tick(): void {
    // The first tick cannot be cancelled, and would dial peers for a closed transport.
    if (this.#stopTicks === undefined) return;
    const peers = new Set(this.#options.peers());
    for (const id of this.#peers.keys()) {
      if (peers.has(id)) continue;
      this.#peers.delete(id);
      this.#notifier.forget(id);
    }
    for (const id of peers) {
      let peer = this.#peers.get(id);
      if (peer === undefined) {
        const silent = { ticksSinceRequest: TICKS_PER_TIMEOUT, ticksSinceResponse: TICKS_PER_TIMEOUT };
        peer = { ...silent, ticksUnacquainted: 0, isProbing: false, hasProbedEarly: false };
        this.#peers.set(id, peer);
      }
      peer.ticksSinceRequest += 1;
      peer.ticksSinceResponse += 1;
      this.#introduceWhenDue(id, peer);
      this.#probe(id, peer);
      peer.hasProbedEarly = false;
    }
    // First read the input that arrived while this process was busy.
    this.#options.clock.soon(() => {
      for (const [id, peer] of this.#peers) this.#update(id, peer);
    });
  }

  /**
   * A process that was down while this one joined its groups sends nothing here, and sleeping leaders would wait for it forever. If
   * it counts as alive for a moment, they wake and send it the membership. The pauses grow, because the link may work only one way.
   */
  #introduceWhenDue(id: NodeId, peer: PeerState): void {
    if (peer.ticksSinceResponse > TICKS_PER_TIMEOUT) peer.ticksUnacquainted = 0;
    if (peer.ticksUnacquainted === undefined) return;
    peer.ticksUnacquainted += 1;
    const doublings = Math.log2(peer.ticksUnacquainted / FIRST_INTRODUCTION_TICKS);
    if (doublings < 0 || !Number.isInteger(doublings)) return;
    // If no peer sends requests, it is more likely that they cannot reach this process. But a sole voter may have no other peer.
    const isReachable = this.#peers.keys().some((other) => this.isAlive(other));
    if (isReachable || [...this.#leadChecks].some((leads) => leads(id))) peer.ticksSinceRequest = 0;
  }

  /** Sends an unscheduled heartbeat, at most once per tick. */
  #probeNow(id: NodeId, peer: PeerState): void {
    if (peer.hasProbedEarly) return;
    peer.hasProbedEarly = true;
    this.#probe(id, peer);
  }

  #probe(id: NodeId, peer: PeerState): void {
    if (peer.isProbing) return;
    peer.isProbing = true;
    this.#options.sendHeartbeat(id);
  }

  #update(id: NodeId, { ticksSinceRequest, ticksSinceResponse }: PeerState): void {
    this.#notifier.update(id, Math.max(ticksSinceRequest, ticksSinceResponse) <= TICKS_PER_TIMEOUT);
  }

  #markLost(id: NodeId, peer: PeerState): void {
    peer.ticksSinceResponse = TICKS_PER_TIMEOUT + 1;
    this.#update(id, peer);
  }
}

type LivenessListener = (id: NodeId, isAlive: boolean) => void;

interface ProcessState {
  isAlive: boolean;
  hasUnreportedLoss: boolean;
  readonly notifiedAlive: Set<LivenessListener>;
  cancelReport: Cancel | undefined;
}

/**
 * Notifies the groups of a process whether other processes are alive. A notification only records the fact: a group that has work to do
 * waits for its turn in `GroupQueue`.
 */
export class LivenessNotifier {
  readonly #listeners = new Set<LivenessListener>();
  readonly #processes = new Map<NodeId, ProcessState>();

  constructor(private readonly clock: Clock) {}

  get size(): number {
    return this.#listeners.size;
  }

  isAlive(id: NodeId): boolean {
    return this.#processes.get(id)?.isAlive === true;
  }

  add(listener: LivenessListener): Cancel {
    this.#listeners.add(listener);
    for (const process of this.#processes.values()) if (process.isAlive) process.notifiedAlive.add(listener);
    return () => {
      this.#listeners.delete(listener);
      for (const { notifiedAlive } of this.#processes.values()) notifiedAlive.delete(listener);
    };
  }

  /** Records a process's state. A loss is reported even if the process returns immediately. */
  update(id: NodeId, isAlive: boolean): void {
    if (this.isAlive(id) === isAlive) return;
    const process = this.#processes.get(id) ?? {
      isAlive,
      hasUnreportedLoss: false,
      notifiedAlive: new Set(),
      cancelReport: undefined,
    };
    this.#processes.set(id, process);
    process.isAlive = isAlive;
    process.hasUnreportedLoss ||= !isAlive;
    process.cancelReport ??= this.clock.after(0, () => this.#report(id, process));
  }

  /** Stops tracking this process. */
  forget(id: NodeId): void {
    this.#processes.get(id)?.cancelReport?.();
    this.#processes.delete(id);
  }

  #report(id: NodeId, process: ProcessState): void {
    const { hasUnreportedLoss, isAlive, notifiedAlive } = process;
    process.hasUnreportedLoss = false;
    process.cancelReport = undefined;
    for (const listener of this.#listeners) {
      if (hasUnreportedLoss && notifiedAlive.delete(listener)) listener(id, false);
    }
    for (const listener of isAlive ? this.#listeners : []) {
      if (notifiedAlive.has(listener)) continue;
      notifiedAlive.add(listener);
      listener(id, true);
    }
  }
}
