// Remembers that a peer has failed the probe of one kind of stream, and decides when to try again.

import type { Clock } from "../../node/ports.js";
import { RETRY_STREAM } from "../../rpc/exchange/unary-fallback.js";
import type { StreamSource } from "../../rpc/sessions/stream-source.js";
import { fullBackoffMs } from "../../util/backoff.js";

interface Refusal {
  /** Undefined if the connection ended with the probe. The probe may have caused that, so the next connection is spared. */
  readonly connection: object | undefined;
  readonly count: number;
  readonly retryAtMs: number;
}

export class StreamSupport {
  #last: Refusal | undefined;

  constructor(
    private readonly source: StreamSource,
    private readonly clock: Clock,
  ) {}

  get isRefused(): boolean {
    return this.#current !== undefined;
  }

  get isProbeDue(): boolean {
    const refusal = this.#current;
    return refusal === undefined || this.clock.nowMs() >= refusal.retryAtMs;
  }

  confirmed(): void {
    this.#last = undefined;
  }

  refused(connection: object | undefined): void {
    // The probes of several channels count as one.
    if (!this.isProbeDue) return;
    const earlier = this.#current?.count ?? 0;
    const retryAtMs = this.clock.nowMs() + fullBackoffMs(RETRY_STREAM, earlier);
    this.#last = { connection, count: earlier + 1, retryAtMs };
  }

  /** The peer accepts calls again. What it refused while they failed too says nothing about streams. */
  peerRecovered(): void {
    if (this.#last?.connection !== undefined) this.#last = undefined;
  }

  get #current(): Refusal | undefined {
    const connection = this.#last?.connection;
    return connection === undefined || connection === this.source.connection ? this.#last : undefined;
  }
}
