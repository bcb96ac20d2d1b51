// Carries envelopes to one peer, in order and at most once. Each leaves on the first of these carriers that is available:
//
// | carrier | is tried | is available |
// | --- | --- | --- |
// | a StreamRaftMessages stream | always, with backoff | once the peer has confirmed its probe |
// | a CallService.Exchange stream | if the peer has refused the first | the same |
// | single SendRaftMessage calls | – | always |
//
// The channel changes carriers only while nothing is in flight, so that no envelope overtakes another. See docs/internals/decisions/0040.

import { hasWriteAdvanced } from "../../../rpc/sessions/write-progress.js";
import { TransportError } from "../../../rpc/transport-errors.js";
import type { Cancel } from "../../runtime/ports.js";
import { type Carrier, type Envelope, failAll, type RequestHeaders } from "../carriers/carrier.js";
import { ExchangeFraming } from "../carriers/exchange-framing.js";
import { OneWayFraming } from "../carriers/one-way-framing.js";
import type { PeerLink } from "../carriers/peer-link.js";
import { ProbedStream, type StreamEvents, type StreamKind } from "../carriers/probed-stream.js";
import { SingleCalls } from "../carriers/single-calls.js";
import type { StreamSupport } from "../carriers/stream-support.js";

export interface Channel {
  /** Whether envelopes leave on a stream. Otherwise, messages are better kept in their queue. */
  readonly isStreaming: boolean;
  send(envelope: Envelope): void;
  /** Asks the peer to confirm the envelopes in flight. */
  confirm(): void;
  /** Ends the streams after the envelopes in flight. A later envelope opens a new one. */
  close(): void;
}

/** The newest stream of one kind. */
interface Slot {
  readonly kind: StreamKind;
  readonly support: StreamSupport;
  stream?: ProbedStream | undefined;
}

type State = { readonly kind: "idle" } | Busy;

/** On a stream, it lasts until a tick finds nothing to wait for, so that steady traffic creates no timers. */
interface Busy {
  readonly kind: "busy";
  readonly stopTicks: Cancel;
  /** The headers as of the newest envelope. */
  headers: RequestHeaders;
  /** The time without an outcome. It is counted in ticks, so that a stall of this process does not count. */
  silentMs: number;
  /** The connection's unsent bytes at the last tick. */
  unsentBytes: number;
}

const TICK_MS = 200;

export class EnvelopeChannel implements Channel {
  #state: State = { kind: "idle" };
  /** The carrier of all envelopes in flight. */
  #carrier: Carrier;
  /** The envelopes that no carrier has yet, oldest first. */
  readonly #waiting: Envelope[] = [];
  readonly #oneWay: Slot;
  readonly #exchange: Slot;
  readonly #calls: SingleCalls;
  readonly #events: StreamEvents = {
    onChange: () => this.#proceed(),
    onSettled: () => this.#settled(),
    onUnreachable: (error) => {
      failAll(this.#waiting.splice(0), error);
      this.#proceed();
    },
  };

  /** @param headers returns the same object until the headers change, which replaces the stream */
  constructor(
    private readonly link: PeerLink,
    private readonly headers: () => RequestHeaders,
  ) {
    this.#oneWay = { kind: OneWayFraming, support: link.oneWay };
    this.#exchange = { kind: ExchangeFraming, support: link.exchange };
    this.#calls = new SingleCalls(link, this.#events.onSettled);
    this.#carrier = this.#calls;
  }

  get isStreaming(): boolean {
    return this.#carrier.isPipelined;
  }

  send(envelope: Envelope): void {
    let headers: RequestHeaders;
    try {
      headers = this.headers();
    } catch (error) {
      envelope.settle({ isDelivered: false, error });
      return;
    }
    if (this.#state.kind === "idle") this.#state = this.#startTicks(headers);
    else this.#state.headers = headers;
    this.#waiting.push(envelope);
    if (this.#renew(this.#oneWay, headers)) vacate(this.#exchange);
    else if (this.#oneWay.support.isRefused) this.#renew(this.#exchange, headers);
    this.#flush();
  }

  confirm(): void {
    this.#carrier.confirm?.();
  }

  close(): void {
    vacate(this.#oneWay);
    vacate(this.#exchange);
    this.#flush();
  }

  /** Returns whether the slot's stream takes envelopes. One that never will is replaced. */
  #renew(slot: Slot, headers: RequestHeaders): boolean {
    const { kind, support, stream } = slot;
    if (stream?.takes(headers) === true) return true;
    if (stream?.isPending === true) return false;
    vacate(slot);
    if (support.isProbeDue) slot.stream = new ProbedStream(kind, support, this.link, headers, this.#events);
    return false;
  }

  #flush(): void {
    if (this.#state.kind === "idle" || this.#waiting.length === 0) return;
    const { headers } = this.#state;
    const best = this.#bestCarrier(headers);
    if (best === undefined) return;
    if (this.#carrier.inFlight > 0 && !(best === this.#carrier && best.isPipelined)) return;
    this.#carrier = best;
    const count = best.isPipelined ? this.#waiting.length : 1;
    for (const envelope of this.#waiting.splice(0, count)) best.send(envelope, headers);
  }

  #bestCarrier(headers: RequestHeaders): Carrier | undefined {
    const { stream: oneWay } = this.#oneWay;
    if (oneWay?.takes(headers) === true) return oneWay;
    const { stream: exchange } = this.#exchange;
    if (exchange?.takes(headers) === true) return exchange;
    return oneWay?.delaysCalls === true ? undefined : this.#calls;
  }

  #settled(): void {
    if (this.#state.kind === "busy") this.#state.silentMs = 0;
    this.#proceed();
  }

  #proceed(): void {
    this.#flush();
    if (!this.isStreaming) this.#stopTicksIfIdle();
  }

  #startTicks(headers: RequestHeaders): Busy {
    const { clock, limits } = this.link;
    const tickMs = Math.min(TICK_MS, limits.envelopeDeadlineMs / 8);
    const stopTicks = clock.every(tickMs, () => this.#tick(tickMs));
    return { kind: "busy", headers, silentMs: 0, unsentBytes: 0, stopTicks };
  }

  #tick(tickMs: number): void {
    this.#carrier.tick?.();
    this.#stopTicksIfIdle();
    if (this.#state.kind === "idle") return;
    const { envelopeDeadlineMs } = this.link.limits;
    const { unsentBytes = 0 } = this.link.source;
    if (hasWriteAdvanced(this.#state.unsentBytes, unsentBytes)) this.#state.silentMs = 0;
    this.#state.unsentBytes = unsentBytes;
    this.#state.silentMs += tickMs;
    if (this.#state.silentMs <= envelopeDeadlineMs) return;
    const error = new TransportError("deadline", `no response within ${envelopeDeadlineMs} ms`);
    const waiting = this.#waiting.splice(0);
    this.#carrier.abort(error);
    failAll(waiting, error);
    this.#settled();
  }

  #stopTicksIfIdle(): void {
    if (this.#state.kind === "idle" || this.#waiting.length + this.#carrier.inFlight > 0) return;
    this.#state.stopTicks();
    this.#state = { kind: "idle" };
  }
}

function vacate(slot: Slot): void {
  slot.stream?.close();
  slot.stream = undefined;
}
