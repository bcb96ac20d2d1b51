// Carries envelopes to one peer, in order. They are written to a StreamRaftMessages stream, and the peer responds only to reject one,
// or when it is asked to confirm all so far. A peer that refuses the stream gets one SendRaftMessage call at a time.
//
// A confirmation is requested with the first envelope of a stream, after a quarter of the in-flight limit or a large amount of data,
// and once per tick. Confirmations limit the memory in flight, measure the round trip, and reveal a stream that is stuck.

import { Code } from "@connectrpc/connect";
import {
  type GroupRejection,
  PlacementCenterService,
  SendRaftMessageResponseSchema,
  StreamRaftMessagesResponseSchema,
} from "../../gen/service_pb.js";
import type { Cancel, Clock } from "../../node/ports.js";
import type { FallbackRequest, UnaryFallback } from "../../rpc/exchange/unary-fallback.js";
import {
  MessageStream,
  refusalOf,
  STREAM_HEADERS,
  type StreamEnd,
} from "../../rpc/sessions/message-stream.js";
import type { StreamSource } from "../../rpc/sessions/stream-source.js";
import { TransportError } from "../../rpc/transport-errors.js";
import { connectErrorOf } from "../../rpc/wire/call-error.js";
import { decodeMessage } from "../../util/protobuf/codec.js";
import { maxRequestBytes, type TransportLimits } from "../limits.js";
import { CONFIRMATION_REQUEST, type EncodedEnvelope, frameOf } from "../wire/envelope.js";

export const SEND_RAFT_MESSAGE_PATH = `/${PlacementCenterService.typeName}/SendRaftMessage`;
const STREAM_PATH = `/${PlacementCenterService.typeName}/StreamRaftMessages`;

export type Outcome =
  | {
      readonly isDelivered: true;
      readonly rejected: readonly GroupRejection[];
      /** Undefined if the peer was not asked to confirm this envelope at once. */
      readonly roundTripMs?: number | undefined;
    }
  | { readonly isDelivered: false; readonly error: unknown };

export interface Envelope extends EncodedEnvelope {
  /** Whether something waits for the outcome, so that it must be confirmed at once. */
  readonly isAwaited: boolean;
  /** Is called once. */
  readonly settle: (outcome: Outcome) => void;
}

export interface Channel {
  /** Whether the peer is known to take a stream. Until then, messages are better kept in their queue. */
  readonly isStreaming: boolean;
  send(envelope: Envelope): void;
  /** Asks the peer to confirm the envelopes in flight. */
  confirm(): void;
  /** Ends the stream after the envelopes in flight. A later envelope opens a new one. */
  close(): void;
}

type RequestHeaders = Readonly<Record<string, string>>;

export interface EnvelopeChannelOptions {
  readonly source: StreamSource;
  /** Shared by the channels of a session, so that one refusal of a stream is enough. */
  readonly fallback: UnaryFallback;
  /** Returns the same object until the headers change, which replaces the stream. */
  readonly headers: () => RequestHeaders;
  readonly limits: TransportLimits;
  readonly clock: Clock;
}

const TICK_MS = 200;
const CONFIRMED_BYTES = 64 * 1024;
const DELIVERED: Outcome = { isDelivered: true, rejected: [] };

export class EnvelopeChannel implements Channel {
  readonly #options: EnvelopeChannelOptions;
  /** The envelopes without an outcome, oldest first. The first `#written` of them are on the stream. */
  readonly #envelopes: Envelope[] = [];
  #written = 0;
  #stream: MessageStream | undefined;
  #streamHeaders: RequestHeaders = {};
  isStreaming = false;
  #isOpening = false;
  #call: (FallbackRequest & { isOver: boolean }) | undefined;
  /** What was written since the last request for a confirmation. */
  #unrequested = 0;
  #unrequestedBytes = 0;
  #isRequestDue = false;
  /** When each envelope in flight that requests a confirmation was written. */
  readonly #requestedAtMs = new WeakMap<Envelope, number>();
  /** The time without an outcome. It is counted in ticks, so that a stall of this process does not count. */
  #silentMs = 0;
  #stopTicks: Cancel | undefined;

  constructor(options: EnvelopeChannelOptions) {
    this.#options = options;
  }

  send(envelope: Envelope): void {
    this.#envelopes.push(envelope);
    this.#stopTicks ??= this.#startTicks();
    this.#flush();
  }

  confirm(): void {
    if (this.#unrequested === 0) return;
    this.#stream?.write(CONFIRMATION_REQUEST);
    this.#requested();
  }

  close(): void {
    this.confirm();
    this.#stream?.finish();
  }

  #flush(): void {
    if (this.#written === this.#envelopes.length || this.#isOpening || this.#call !== undefined) return;
    let headers: RequestHeaders;
    try {
      headers = this.#options.headers();
    } catch (error) {
      for (const { settle } of this.#envelopes.splice(this.#written)) settle({ isDelivered: false, error });
      return;
    }
    if (this.#stream?.isUsable === true && headers === this.#streamHeaders) {
      for (const envelope of this.#envelopes.slice(this.#written)) this.#write(this.#stream, envelope);
      return;
    }
    this.close();
    // Envelopes on a new stream could overtake those on the old one.
    if (this.#written > 0) return;
    this.#forgetStream();
    if (this.#options.fallback.skipsStream) void this.#callWithFirst(headers);
    else void this.#open(headers);
  }

  #write(stream: MessageStream, envelope: Envelope): void {
    const { limits, clock } = this.#options;
    this.#written += 1;
    this.#unrequested += 1;
    this.#unrequestedBytes += envelope.body.length;
    const isMuch =
      4 * this.#unrequested >= limits.maxEnvelopesInFlight || this.#unrequestedBytes >= CONFIRMED_BYTES;
    const confirms = isMuch || envelope.isAwaited || this.#isRequestDue || !this.isStreaming;
    stream.write(frameOf(envelope, confirms));
    if (!confirms) return;
    this.#requestedAtMs.set(envelope, clock.nowMs());
    this.#requested();
  }

  #requested(): void {
    this.#unrequested = 0;
    this.#unrequestedBytes = 0;
    this.#isRequestDue = false;
  }

  async #open(headers: RequestHeaders): Promise<void> {
    const { source, limits } = this.#options;
    this.#isOpening = true;
    try {
      const request = await source.request("POST", STREAM_PATH, { ...headers, ...STREAM_HEADERS });
      const { connection } = source;
      const stream = new MessageStream(request, {
        source,
        maxBytes: maxRequestBytes(limits),
        onMessage: (response) => this.#stream === stream && this.#receive(response),
        onEnd: (end) => this.#stream === stream && this.#ended(end, connection),
      });
      this.#isOpening = false;
      this.#stream = stream;
      this.#streamHeaders = headers;
      for (const envelope of this.#envelopes) this.#write(stream, envelope);
    } catch (error) {
      this.#isOpening = false;
      this.#fail(this.#envelopes.length, error);
    }
  }

  #receive(response: Uint8Array): void {
    const { envelopes: count, error, rejected } = decodeMessage(StreamRaftMessagesResponseSchema, response);
    if (count > this.#written) throw new Error(`it confirms ${count} of ${this.#written} envelopes`);
    this.isStreaming = true;
    this.#written -= count;
    const confirmed = this.#take(count);
    const last = confirmed.pop();
    for (const { settle } of confirmed) settle(DELIVERED);
    if (error !== undefined) last?.settle({ isDelivered: false, error: connectErrorOf(error) });
    else last?.settle({ isDelivered: true, rejected, roundTripMs: this.#roundTripMs(last) });
    this.#flush();
  }

  #roundTripMs(envelope: Envelope): number | undefined {
    const requestedAtMs = this.#requestedAtMs.get(envelope);
    return requestedAtMs === undefined ? undefined : this.#options.clock.nowMs() - requestedAtMs;
  }

  #ended(end: StreamEnd, connection: object | undefined): void {
    const [written, headers] = [this.#written, this.#streamHeaders];
    const isRefused = end.kind === "ended" && !this.isStreaming && REFUSALS.has(end.error?.code);
    const status = end.kind === "refused" ? end.status : isRefused ? 404 : undefined;
    this.#forgetStream();
    if (status !== undefined && this.#options.fallback.streamRefused(connection, status))
      void this.#callWithFirst(headers);
    else if (end.kind === "refused") this.#fail(written, refusalOf(end.status));
    else this.#fail(written, end.error ?? new TransportError("killed", "the peer ended the stream"));
  }

  #forgetStream(): void {
    this.#stream = undefined;
    this.isStreaming = false;
    this.#written = 0;
    this.#requested();
  }

  async #callWithFirst(headers: RequestHeaders): Promise<void> {
    const { fallback, limits, clock } = this.#options;
    const [envelope] = this.#envelopes;
    if (envelope === undefined) return;
    const request = { path: SEND_RAFT_MESSAGE_PATH, headers, body: envelope.body };
    const call = { ...request, timeoutMs: limits.envelopeDeadlineMs, isOver: false, onAbandoned: () => {} };
    this.#call = call;
    const startedAtMs = clock.nowMs();
    const outcome = await fallback.call(call).then(
      (response): Outcome => ({
        isDelivered: true,
        rejected: rejectionsIn(response),
        roundTripMs: clock.nowMs() - startedAtMs,
      }),
      (error: unknown): Outcome => ({ isDelivered: false, error }),
    );
    if (call.isOver) return;
    this.#call = undefined;
    for (const { settle } of this.#take(1)) settle(outcome);
    this.#flush();
  }

  /** Fails the oldest envelopes, and continues with the others. */
  #fail(count: number, error: unknown): void {
    for (const { settle } of this.#take(count)) settle({ isDelivered: false, error });
    this.#flush();
  }

  #take(count: number): Envelope[] {
    const taken = this.#envelopes.splice(0, count);
    this.#silentMs = 0;
    // The ticks go on while there is a stream, so that steady traffic creates no timers.
    if (this.#stream === undefined) this.#stopTicksIfIdle();
    return taken;
  }

  #startTicks(): Cancel {
    const { clock, limits } = this.#options;
    const tickMs = Math.min(TICK_MS, limits.envelopeDeadlineMs / 8);
    return clock.every(tickMs, () => {
      // No envelope has come along to carry the request.
      if (this.#isRequestDue) this.confirm();
      this.#isRequestDue = true;
      this.#stopTicksIfIdle();
      if (this.#envelopes.length > 0) this.#silentMs += tickMs;
      if (this.#silentMs > limits.envelopeDeadlineMs) this.#giveUp();
    });
  }

  #stopTicksIfIdle(): void {
    if (this.#envelopes.length > 0) return;
    this.#stopTicks?.();
    this.#stopTicks = undefined;
  }

  #giveUp(): void {
    this.#stream?.cancel();
    this.#forgetStream();
    if (this.#call !== undefined) {
      this.#call.isOver = true;
      this.#call.onAbandoned(true);
      this.#call = undefined;
    }
    const problem = `no response within ${this.#options.limits.envelopeDeadlineMs} ms`;
    this.#fail(this.#envelopes.length, new TransportError("deadline", problem));
  }
}

/** The errors of a Connect server that does not serve the stream, or whose guard knows only the unary method. */
const REFUSALS: ReadonlySet<Code | undefined> = new Set([Code.Unimplemented, Code.PermissionDenied]);

/** Other implementations may put anything into a response. */
function rejectionsIn(response: Uint8Array): readonly GroupRejection[] {
  try {
    return decodeMessage(SendRaftMessageResponseSchema, response).rejected;
  } catch {
    return [];
  }
}
