// Detects a frozen or vanished peer: sends a PING on a silent session, and reports if nothing arrives in time. A PING and its
// acknowledgement queue behind other data, so a slow link must not be mistaken for a dead one. A lost packet even stops the whole
// connection until its copy has passed the link's queue. So the timeout includes the round trip that a busy session has measured.

import type { ClientHttp2Session } from "node:http2";
import type { Cancel, Clock } from "../../util/clock.js";
import type { RpcLimits } from "../limits.js";

export interface KeepAliveOptions {
  readonly clock: Clock;
  readonly limits: Pick<RpcLimits, "pingIntervalMs" | "pingTimeoutMs" | "streamWindowBytes">;
  /** Extends the PING timeout by the time that a slow link needs for the data sent before the PING. Default false. */
  readonly carriesUploads?: boolean | undefined;
  /** While it returns true, nothing depends on a quick detection, and the session may be silent for longer before a PING. */
  readonly isAtRest?: (() => boolean) | undefined;
}

/** This outlasts the interval of a view's progress, so a thousand idle brokers send no PINGs to their nodes. */
const RESTING_INTERVALS = 6;

/** The slowest link that uploads allow for: 1 Mbit/s. */
const SLOW_LINK_BYTES_PER_MS = 125;

/** A session measures its round trip each time it has carried this much, but at most once in each interval. */
const MEASURED_BYTES = 256 * 1024;
const MAX_ROUND_TRIP_MS = 5_000;

export class KeepAlive {
  readonly #cancelInterval: Cancel;
  /** Set while a PING is in flight. */
  #cancelTimeout: Cancel | undefined;
  #receivedAtMs: number;
  /** The bytes that were written before the last acknowledged PING, and have therefore arrived. */
  #deliveredBytes = 0;
  #roundTripMs = 0;
  /** The bytes in both directions at which the next measurement is due. It is infinite during one. */
  #measureAtBytes = MEASURED_BYTES;

  constructor(
    private readonly session: ClientHttp2Session,
    private readonly options: KeepAliveOptions,
    private readonly onSilence: (timeoutMs: number) => void,
  ) {
    this.#receivedAtMs = options.clock.nowMs();
    this.#cancelInterval = options.clock.every(options.limits.pingIntervalMs, () => this.#pingIfSilent());
  }

  dataReceived(): void {
    this.#receivedAtMs = this.options.clock.nowMs();
  }

  stop(): void {
    this.#cancelInterval();
    this.#stopWaiting();
  }

  #pingIfSilent(): void {
    const { clock, limits, carriesUploads, isAtRest } = this.options;
    if (this.#cancelTimeout !== undefined) return;
    if (this.session.destroyed) {
      this.onSilence(limits.pingTimeoutMs);
      return;
    }
    const intervals = isAtRest?.() === true ? RESTING_INTERVALS : 1;
    const sentMs = clock.nowMs();
    if (sentMs - this.#receivedAtMs < intervals * limits.pingIntervalMs) {
      this.#measureIfDue();
      return;
    }
    const writtenBytes = carriesUploads === true ? this.session.socket.bytesWritten : 0;
    // Flow control limits how much of an upload can be in flight.
    const aheadBytes = Math.min(writtenBytes - this.#deliveredBytes, limits.streamWindowBytes);
    this.#wait(limits.pingTimeoutMs + this.#roundTripMs + Math.floor(aheadBytes / SLOW_LINK_BYTES_PER_MS));
    this.session.ping((error) => {
      this.#stopWaiting();
      if (error !== null) return;
      this.#deliveredBytes = writtenBytes;
      // A late response after silence may come from a busy peer, so it can only show that the queue has gone.
      this.#roundTripMs = Math.min(this.#roundTripMs, Math.round(clock.nowMs() - sentMs));
      this.dataReceived();
    });
  }

  #measureIfDue(): void {
    const { clock } = this.options;
    const { bytesRead, bytesWritten } = this.session.socket;
    if (bytesRead + bytesWritten < this.#measureAtBytes) return;
    this.#measureAtBytes = Number.POSITIVE_INFINITY;
    const sentMs = clock.nowMs();
    this.session.ping((error) => {
      if (error !== null) return;
      this.#roundTripMs = Math.min(Math.round(clock.nowMs() - sentMs), MAX_ROUND_TRIP_MS);
      this.#measureAtBytes = bytesRead + bytesWritten + MEASURED_BYTES;
    });
  }

  #wait(timeoutMs: number): void {
    const { clock } = this.options;
    const receivedAtMs = this.#receivedAtMs;
    const cancel = clock.after(timeoutMs, () => {
      // After a stall of this process, the acknowledgement may be waiting in the socket, and must be read first.
      clock.soon(() => {
        if (this.#cancelTimeout !== cancel) return;
        if (this.#receivedAtMs === receivedAtMs) this.onSilence(timeoutMs);
        else this.#wait(timeoutMs);
      });
    });
    this.#cancelTimeout = cancel;
  }

  #stopWaiting(): void {
    this.#cancelTimeout?.();
    this.#cancelTimeout = undefined;
  }
}
