// Detects within milliseconds that the process of a peer has ended. Its kernel closes its connections and refuses new ones, so a peer
// is down when both hold:
//
// - None of the connections that it has opened to this process is still open.
// - A connection to it was refused after its last request.
//
// The first condition keeps a firewall or a proxy in front of a healthy peer from looking like a crash. A machine that falls silent
// closes nothing, and is never detected here.

import type { Clock } from "../../../util/clock.js";
import type { NodeId } from "../../core/types.js";

/** A connection that a peer has opened to this process. */
export interface InboundConnection {
  /** Calls the listener once, when the connection has closed. Absent if that cannot be observed: it then counts as open forever. */
  readonly onClose?: ((listener: () => void) => void) | undefined;
}

export interface CrashDetectorOptions {
  readonly clock: Pick<Clock, "nowMs">;
  readonly peers: () => Iterable<NodeId>;
  /** Connects to the peer now, unless it is connected. The outcome is reported through `reached` or `refused`. */
  readonly probe: (id: NodeId) => void;
  readonly onDown: (id: NodeId) => void;
}

interface PeerState {
  readonly inbound: Set<InboundConnection>;
  /** When a connection was last refused. Undefined if the peer has been in contact since. */
  refusedMs: number | undefined;
  /** Whether it has sent a request since it was last down. */
  wasUp: boolean;
  probes: number;
  probesSinceMs: number;
}

/** A peer that closes every connection must not be dialled in a tight loop. */
const MAX_PROBES = 8;
const PROBE_WINDOW_MS = 1_000;
/** An older refusal is checked again when another peer crashes. */
const FRESH_MS = 100;

/** Stands for all connections whose end cannot be observed. */
const UNOBSERVABLE: InboundConnection = {};

export class CrashDetector {
  readonly #peers = new Map<NodeId, PeerState>();
  /** A program that mounts the routes by hand may not report connections. Refusals alone must not count then. */
  #seesInbound = false;

  constructor(private readonly options: CrashDetectorOptions) {}

  isDown(id: NodeId): boolean {
    const peer = this.#peers.get(id);
    return peer?.refusedMs !== undefined && peer.inbound.size === 0;
  }

  /** Whether the peer has a connection to this process. */
  isConnected(id: NodeId): boolean {
    return (this.#peers.get(id)?.inbound.size ?? 0) > 0;
  }

  /** Whether the process that sent the peer's last request is known to have ended. */
  hasEnded(id: NodeId): boolean {
    return this.#peers.get(id)?.wasUp === false;
  }

  /** Records that a request from the peer has arrived on this connection. */
  received(id: NodeId, connection: InboundConnection): void {
    this.#seesInbound = true;
    const peer = this.#stateOf(id);
    peer.refusedMs = undefined;
    peer.wasUp = true;
    if (peer.inbound.has(connection)) return;
    peer.inbound.add(connection.onClose === undefined ? UNOBSERVABLE : connection);
    connection.onClose?.(() => {
      peer.inbound.delete(connection);
      if (peer.inbound.size > 0 || this.#peers.get(id) !== peer) return;
      // An earlier refusal may be outdated.
      peer.refusedMs = undefined;
      this.#probe(id);
    });
  }

  /** Records that the connection from this process to the peer has ended. */
  disconnected(id: NodeId): void {
    if (this.#seesInbound && !this.isConnected(id)) this.#probe(id);
  }

  reached(id: NodeId): void {
    const peer = this.#peers.get(id);
    if (peer !== undefined) peer.refusedMs = undefined;
  }

  refused(id: NodeId): void {
    if (!this.#seesInbound) return;
    const wasDown = this.isDown(id);
    const peer = this.#stateOf(id);
    peer.refusedMs = this.options.clock.nowMs();
    if (wasDown || !this.isDown(id)) return;
    if (peer.wasUp) this.#probeOthers(id);
    peer.wasUp = false;
    this.options.onDown(id);
  }

  /** Forgets the peers for which `keep` returns false. */
  retain(keep: (id: NodeId) => boolean): void {
    for (const id of this.#peers.keys()) if (!keep(id)) this.#peers.delete(id);
  }

  /**
   * Followers do not talk to each other, so their knowledge of each other may be stale. An election needs to know whether the
   * others are down too, and needs connections to them.
   */
  #probeOthers(crashed: NodeId): void {
    const nowMs = this.options.clock.nowMs();
    for (const id of this.options.peers()) {
      const { refusedMs } = this.#stateOf(id);
      if (id === crashed || (refusedMs !== undefined && nowMs - refusedMs < FRESH_MS)) continue;
      this.reached(id);
      this.#probe(id);
    }
  }

  #probe(id: NodeId): void {
    const peer = this.#stateOf(id);
    const nowMs = this.options.clock.nowMs();
    if (nowMs - peer.probesSinceMs >= PROBE_WINDOW_MS) {
      peer.probesSinceMs = nowMs;
      peer.probes = 0;
    }
    peer.probes += 1;
    if (peer.probes <= MAX_PROBES) this.options.probe(id);
  }

  #stateOf(id: NodeId): PeerState {
    let peer = this.#peers.get(id);
    if (peer === undefined) {
      const probesSinceMs = Number.NEGATIVE_INFINITY;
      peer = { inbound: new Set(), refusedMs: undefined, wasUp: false, probes: 0, probesSinceMs };
      this.#peers.set(id, peer);
    }
    return peer;
  }
}
