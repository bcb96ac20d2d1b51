// Whether the processes of peers live, for all groups at once: a process lives while requests of it arrive here, and it answers
// those of this one. Without other traffic, an empty request is sent four times in an election timeout.
//
// | what happens | what it means |
// | --- | --- |
// | neither direction has worked for an election timeout | it is lost |
// | its connection ended, and nothing listens at its address | it is lost, at once |
// | its connection ended, and there is a new one | nothing |
// | it answers late, or that it has no room | nothing: it is busy |
// | it shows another incarnation | it was lost, and lives |
//
// Time is counted in ticks of this process: a stall of this process does not count.

import type { NodeId } from "../../core/types.js";
import type { Cancel, Clock, PeerLiveness } from "../../node/ports.js";
import type { FailureClass } from "../../rpc/transport-errors.js";
import { LivenessNotifier } from "./liveness-notifier.js";

export interface ProcessLivenessOptions {
  readonly clock: Clock;
  readonly electionTimeoutMs: number;
  /** The processes that are watched. */
  readonly peers: () => Iterable<NodeId>;
  /** Sends an empty request, whose outcome is told by `answered` or `failed`. */
  readonly sendHeartbeat: (to: NodeId) => void;
}

interface PeerState {
  /** Ticks since the last sign in each direction. */
  ticksSinceRequest: number;
  ticksSinceResponse: number;
  /** Something was sent since the last tick. */
  hasSent: boolean;
  /** A heartbeat has no answer yet. */
  isProbing: boolean;
  /** One was sent out of turn since the last tick. */
  hasProbedEarly: boolean;
}

const TICKS_PER_TIMEOUT = 4;

export class ProcessLiveness implements PeerLiveness {
  readonly #options: ProcessLivenessOptions;
  readonly #notifier: LivenessNotifier;
  readonly #peers = new Map<NodeId, PeerState>();
  #stopTicks: Cancel | undefined;

  constructor(options: ProcessLivenessOptions) {
    this.#options = options;
    this.#notifier = new LivenessNotifier(options.clock);
  }

  get isWatched(): boolean {
    return this.#notifier.size > 0;
  }

  isAlive(id: NodeId): boolean {
    return this.#notifier.isAlive(id);
  }

  /** Nothing is sent before there is a listener. */
  watch(listener: (id: NodeId, isAlive: boolean) => void): Cancel {
    const { clock, electionTimeoutMs } = this.#options;
    const cancel = this.#notifier.add(listener);
    if (this.#stopTicks === undefined) {
      this.#stopTicks = clock.every(electionTimeoutMs / TICKS_PER_TIMEOUT, () => this.#tick());
      clock.soon(() => this.#tick());
    }
    return () => {
      cancel();
      if (this.#notifier.size === 0) this.close();
    };
  }

  close(): void {
    this.#stopTicks?.();
    this.#stopTicks = undefined;
    for (const id of this.#peers.keys()) this.#notifier.forget(id);
    this.#peers.clear();
  }

  /** A request of this process has arrived. */
  heard(id: NodeId): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    peer.ticksSinceRequest = 0;
    // It has just come up, perhaps.
    if (peer.ticksSinceResponse > TICKS_PER_TIMEOUT) this.#probeNow(id, peer);
    this.#update(id, peer);
  }

  /** It is being sent something else than a heartbeat. */
  sent(id: NodeId): void {
    const peer = this.#peers.get(id);
    if (peer !== undefined) peer.hasSent = true;
  }

  /** It has answered a request of this one, in whatever words. */
  answered(id: NodeId): void {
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
    if (failure === "busy" || failure === "tooLarge" || failure === "rejected") this.answered(id);
    else if (failure === "refused") this.#markLost(id, peer);
  }

  /** The connection with it has ended. */
  disconnected(id: NodeId): void {
    const peer = this.#peers.get(id);
    if (peer === undefined || !this.isAlive(id)) return;
    peer.isProbing = false;
    this.#probeNow(id, peer);
  }

  restarted(id: NodeId): void {
    if (!this.isAlive(id)) return;
    this.#notifier.tell(id, false);
    this.#notifier.tell(id, true);
  }

  #tick(): void {
    // The first one cannot be cancelled, and would dial peers for a transport that has closed.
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
        peer = { ...silent, hasSent: false, isProbing: false, hasProbedEarly: false };
        this.#peers.set(id, peer);
      }
      peer.ticksSinceRequest += 1;
      peer.ticksSinceResponse += 1;
      if (!peer.hasSent) this.#probe(id, peer);
      peer.hasSent = false;
      peer.hasProbedEarly = false;
    }
    // What has arrived while this process was busy is read first.
    this.#options.clock.soon(() => {
      for (const [id, peer] of this.#peers) this.#update(id, peer);
    });
  }

  /** Out of turn, but never more often than there are ticks. */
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
    this.#notifier.tell(id, Math.max(ticksSinceRequest, ticksSinceResponse) <= TICKS_PER_TIMEOUT);
  }

  #markLost(id: NodeId, peer: PeerState): void {
    peer.ticksSinceResponse = TICKS_PER_TIMEOUT + 1;
    this.#update(id, peer);
  }
}
