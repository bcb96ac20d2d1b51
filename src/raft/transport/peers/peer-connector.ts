// Creates the objects for sending to a peer: its sessions, its sender and its failure log.

import type { SecureClientSessionOptions } from "node:http2";
import { isAddress } from "../../../rpc/dialing/address.js";
import { RpcMetrics } from "../../../rpc/dialing/rpc-metrics.js";
import { Http2Session, type Http2SessionOptions } from "../../../rpc/sessions/http2-session.js";
import { SharedSession } from "../../../rpc/sessions/shared-session.js";
import { describeError, TransportError } from "../../../rpc/transport-errors.js";
import type { Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";
import type { NodeId } from "../../core/types.js";
import { PeerLink } from "../carriers/peer-link.js";
import { IDENTITY_HEADER, identityHeaders, type PeerIdentity, TO_HEADER } from "../headers.js";
import type { TransportLimits } from "../limits.js";
import type { ProcessLiveness } from "../liveness/process-liveness.js";
import { identityOfRejecter } from "./admission.js";
import type { PeerContact } from "./deliveries.js";
import { EnvelopeChannel } from "./envelope-channel.js";
import { FailureLog } from "./failure-log.js";
import { PeerSender } from "./peer-sender.js";

export interface Peer {
  readonly id: NodeId;
  readonly address: string;
  /** Returns the headers of every request to the peer. */
  readonly headers: () => Readonly<Record<string, string>>;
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
  readonly onIdentityRejected?: ((by: NodeId, identityHeader: string) => void) | undefined;
  /** Observes all traffic to peers, except snapshot bodies. */
  readonly liveness: Pick<ProcessLiveness, "responded" | "failed" | "disconnected">;
}

export class PeerConnector {
  /** An invalid address is looked up again with every message. Its failure log is kept, so that logging stays rate-limited. */
  readonly #misaddressed = new Map<string, FailureLog>();

  constructor(
    private readonly options: PeerConnectorOptions,
    private readonly limits: TransportLimits,
  ) {}

  /** Creates a peer, which dials when it first sends. Logs a failure and returns undefined if the address is invalid. */
  connect(id: NodeId, address: string): Peer | undefined {
    const { limits } = this;
    const { logger, clock, liveness } = this.options;
    const failures = new FailureLog({
      peer: id,
      address,
      logger,
      clock,
      logIntervalMs: limits.logIntervalMs,
    });
    if (!isAddress(address)) {
      const known = this.#misaddressed.getOrInsert(address, failures);
      known.record(new TransportError("refused", `${JSON.stringify(address)} is not host:port`));
      return undefined;
    }
    const session = this.#openSession(address, { onDisconnect: () => liveness.disconnected(id) });
    const contact: PeerContact = {
      responded: () => {
        session.accepted();
        liveness.responded(id);
      },
      failed: (failure) => {
        if (session.failed()) sender.closeStreams();
        liveness.failed(id, failure);
      },
      reachedWrongParty: (error) => {
        session.reject(new TransportError("refused", describeError(error)));
        sender.closeStreams();
        liveness.failed(id, "refused");
        const identityHeader = identityOfRejecter(error);
        if (identityHeader !== undefined) this.options.onIdentityRejected?.(id, identityHeader);
      },
    };
    const headers = new PeerHeaders(this.options, id).now;
    const link = new PeerLink(session, clock, limits);
    const createChannel = () => new EnvelopeChannel(link, headers);
    const sender = new PeerSender({ to: id, createChannel, limits, clock, failures, contact });
    const snapshotSession = new SharedSession(clock, () =>
      this.#openSession(address, { carriesUploads: true }),
    );
    const installSnapshot = new RpcMetrics(clock);
    return { id, address, headers, session, snapshotSession, sender, failures, installSnapshot };
  }

  #openSession(
    address: string,
    options: Pick<Http2SessionOptions, "onDisconnect" | "carriesUploads">,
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

interface CallHeadersOptions extends PeerIdentity {
  /** Both are called for every envelope and call. */
  readonly authorization?: (() => string | undefined) | undefined;
  readonly identityHeader?: (() => string) | undefined;
}

/** The headers of every call to a peer: this node's identity and its credentials. */
export class PeerHeaders {
  readonly #options: CallHeadersOptions;
  #headers: Readonly<Record<string, string>>;

  constructor(options: CallHeadersOptions, to: NodeId) {
    this.#options = options;
    this.#headers = { ...identityHeaders(options), [TO_HEADER]: to.toString() };
  }

  /** Returns the same object while the headers are unchanged, so that a stream can stay open. */
  readonly now = (): Readonly<Record<string, string>> => {
    const identity = this.#options.identityHeader?.();
    if (identity !== undefined && identity !== this.#headers[IDENTITY_HEADER]) {
      this.#headers = { ...this.#headers, [IDENTITY_HEADER]: identity };
    }
    const authorization = this.#options.authorization?.();
    if (authorization !== this.#headers["authorization"]) {
      const { authorization: _, ...others } = this.#headers;
      this.#headers = authorization === undefined ? others : { ...others, authorization };
    }
    return this.#headers;
  };
}
