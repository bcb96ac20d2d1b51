// Runs the production crash detector on the simulated network, where nodes learn of crashes from closed or refused connections.

import type { NodeId } from "../../../../src/raft/core/types.js";
import type { PeerInbox } from "../../../../src/raft/runtime/ports/transport.js";
import {
  CrashDetector,
  type InboundConnection,
} from "../../../../src/raft/transport/liveness/crash-detector.js";
import type { Process } from "../../../../src/testing/time/scheduler.js";
import type { Clock } from "../../../../src/util/clock.js";
import { tookEffect } from "../effects.js";
import type { Network } from "./network.js";

interface Endpoint {
  readonly inbox: PeerInbox;
  readonly process: Process;
  readonly clock: Clock;
}

class Connection implements InboundConnection {
  closed: () => void = () => {};
  readonly onClose = (listener: () => void): void => {
    this.closed = listener;
  };
}

interface Observer {
  readonly process: Process;
  readonly detector: CrashDetector;
  /** The open connections, by the peer that opened them. */
  readonly inbound: Map<NodeId, Connection>;
}

export class CrashEvidence {
  readonly #observers = new Map<NodeId, Observer>();

  constructor(private readonly network: Network) {
    network.onReject((from, to) => this.#close(from, to));
  }

  start({ inbox, process, clock }: Endpoint, peers: () => Iterable<NodeId>): CrashDetector {
    const detector = new CrashDetector({
      clock,
      peers,
      probe: (peer) => this.#probe(inbox.id, observer, peer),
      onDown: (peer) => inbox.reportDown?.(peer),
    });
    const observer: Observer = { process, detector, inbound: new Map() };
    this.#observers.set(inbox.id, observer);
    return detector;
  }

  /** Handles the end of a process. Its peers notice only if the network delivers the closing of its connections. */
  end(id: NodeId): void {
    if (!this.#observers.delete(id)) return;
    for (const peer of this.#observers.keys()) {
      this.network.carry(id, peer, () => this.#close(id, peer), ignore);
    }
  }

  /** Must be called within the process of `to`, before its node gets the messages. */
  received(from: NodeId, to: NodeId): void {
    const observer = this.#observers.get(to);
    if (observer === undefined) return;
    const connection = observer.inbound.get(from) ?? new Connection();
    observer.inbound.set(from, connection);
    observer.detector.received(from, connection);
  }

  #close(from: NodeId, to: NodeId): void {
    const observer = this.#observers.get(to);
    const connection = observer?.inbound.get(from);
    if (observer === undefined || connection === undefined) return;
    observer.inbound.delete(from);
    this.network.scheduler.soon(observer.process, () => connection.closed());
  }

  #probe(self: NodeId, { process, detector }: Observer, peer: NodeId): void {
    const { network } = this;
    const report = (isRefused: boolean) => (): void =>
      network.scheduler.soon(process, () => (isRefused ? detector.refused(peer) : detector.reached(peer)));
    if (network.isRejecting(self, peer)) {
      tookEffect("refused connection");
      report(true)();
    } else
      network.carry(
        self,
        peer,
        () => network.carry(peer, self, report(!this.#observers.has(peer)), ignore),
        ignore,
      );
  }
}

function ignore(): void {}
