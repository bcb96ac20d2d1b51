// Creates the objects for sending to a peer: its sessions, its sender and its failure log.

import type { SecureClientSessionOptions } from "node:http2";
import type { NodeId } from "../../core/types.js";
import type { Clock, Logger } from "../../node/ports.js";
import { Http2Session, type Http2SessionOptions } from "../../rpc/sessions/http2-session.js";
import { SharedSession } from "../../rpc/sessions/shared-session.js";
import { type FailureClass, TransportError } from "../../rpc/transport-errors.js";
import { isAddress } from "../headers.js";
import type { TransportLimits } from "../limits.js";
import type { ProcessLiveness } from "../liveness/process-liveness.js";
import { RpcMetrics } from "../transport-metrics.js";
import { CallHeaders, type CallHeadersOptions } from "./call-headers.js";
import { FailureLog } from "./failure-log.js";
import { PeerSender } from "./peer-sender.js";

export interface Peer {
  readonly id: NodeId;
  readonly address: string;
  readonly session: Http2Session;
  /** A separate session for snapshots, so that no other message waits behind them. */
  readonly snapshotSession: SharedSession;
  readonly sender: PeerSender;
  readonly failures: FailureLog;
  readonly installSnapshot: RpcMetrics;
}

export interface PeerConnectorOptions extends CallHeadersOptions {
  readonly logger: Logger;
  readonly clock: Clock;
  readonly random?: (() => number) | undefined;
  readonly tls?: (() => SecureClientSessionOptions) | undefined;
  /** Observes all traffic to peers, except snapshot bodies. */
  readonly liveness: Pick<ProcessLiveness, "sent" | "responded" | "failed" | "disconnected">;
}

export class PeerConnector {
  /** Returns the headers of every call to a peer. */
  readonly headers: () => Readonly<Record<string, string>>;
  /** An invalid address is looked up again with every message. Its failure log is kept, so that logging stays rate-limited. */
  readonly #misaddressed = new Map<string, FailureLog>();

  constructor(
    private readonly options: PeerConnectorOptions,
    private readonly limits: TransportLimits,
  ) {
    this.headers = new CallHeaders(options).now;
  }

  /** Creates a peer, which dials when it first sends. Logs a failure and returns undefined if the address is invalid. */
  connect(id: NodeId, address: string): Peer | undefined {
    const { limits, headers } = this;
    const { logger, clock, liveness } = this.options;
    const failures = new FailureLog({
      peer: id,
      address,
      logger,
      clock,
      logIntervalMs: limits.logIntervalMs,
    });
    if (!isAddress(address)) {
      const known = this.#misaddressed.get(address) ?? failures;
      this.#misaddressed.set(address, known);
      known.record(new TransportError("refused", `${JSON.stringify(address)} is not host:port`));
      return undefined;
    }
    const session = this.#openSession(address, { verifiesPeer: true, onDisconnect: () => liveness.disconnected(id) });
    const contact = {
      sent: () => liveness.sent(id),
      responded: () => liveness.responded(id),
      failed: (failure: FailureClass) => liveness.failed(id, failure),
    };
    const sender = new PeerSender({ to: id, session, headers, limits, clock, failures, contact });
    const snapshotSession = new SharedSession(clock, () =>
      this.#openSession(address, { carriesUploads: true }),
    );
    const installSnapshot = new RpcMetrics(clock);
    return { id, address, session, snapshotSession, sender, failures, installSnapshot };
  }

  #openSession(
    address: string,
    options: Pick<Http2SessionOptions, "onDisconnect" | "carriesUploads" | "verifiesPeer">,
  ): Http2Session {
    const { tls, clock, random = Math.random } = this.options;
    return new Http2Session({
      authority: `${tls === undefined ? "http" : "https"}://${address}`,
      clock,
      random,
      limits: this.limits,
      tls,
      ...options,
    });
  }
}
