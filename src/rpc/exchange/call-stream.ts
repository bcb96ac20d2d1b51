// The client side of one CallService.Exchange stream. It sends calls, and matches the responses to them.

import { type ClientHttp2Stream, constants } from "node:http2";
import { fromBinary } from "@bufbuild/protobuf";
import { Code, type ConnectError } from "@connectrpc/connect";
import { endStreamFlag, endStreamFromJson } from "@connectrpc/connect/protocol-connect";
import { CallErrorSchema } from "../../gen/service_pb.js";
import type { Clock } from "../../node/ports.js";
import { RingMap } from "../../util/ring-map.js";
import { messageOf } from "../../util/thrown.js";
import { noResponse, type StreamSource } from "../sessions/stream-source.js";
import { TransportError } from "../transport-errors.js";
import { connectErrorOf } from "../wire/call-error.js";
import { FrameReader } from "../wire/message-frames.js";
import { EXCHANGE_CONTENT_TYPE, encodeRequest, MAX_SHARED_BYTES, readResponse } from "./exchange-codec.js";
import type { PendingCall } from "./pending-call.js";

export interface CallStreamOptions {
  readonly source: StreamSource;
  readonly clock: Clock;
  /** The size limit of one response. */
  readonly maxResponseBytes: number;
}

/** The headers that a stream was opened with. Calls that use the same object do not repeat them. */
export type StreamHeaders = Readonly<Record<string, string>> | undefined;

interface CallStreamEvents {
  /** Waiting calls can be sent: on this stream, or on a new one if this one is no longer usable. */
  readonly onCapacity: () => void;
  /** The peer does not serve exchanges. Receives the HTTP status and the calls that were sent. */
  readonly onRefused: (status: number, calls: readonly PendingCall[]) => void;
}

/** One stream and its calls in flight. */
export class CallStream {
  readonly #inFlight = new RingMap<PendingCall>();
  readonly #reader: FrameReader;
  #heardAtMs: number;
  #isStuck = false;
  /** The size of the largest message that was sent, and its first call. */
  #largest = { bytes: 0, id: 0 };

  constructor(
    private readonly stream: ClientHttp2Stream,
    private readonly options: CallStreamOptions,
    readonly streamHeaders: StreamHeaders,
    private readonly events: CallStreamEvents,
  ) {
    const { onCapacity, onRefused } = events;
    this.#reader = new FrameReader(options.maxResponseBytes + MAX_SHARED_BYTES);
    this.#heardAtMs = options.clock.nowMs();
    stream.on("error", (error) => this.#fail(error));
    stream.on("response", ({ ":status": status = 0, "content-type": type }) => {
      options.source.notifyResponseByteRead(stream);
      if (status === 200 && (type ?? EXCHANGE_CONTENT_TYPE).startsWith(EXCHANGE_CONTENT_TYPE)) return;
      onRefused(status, this.#takeAll());
      stream.close(constants.NGHTTP2_CANCEL);
    });
    stream.on("data", (piece: Buffer) => this.#receive(piece));
    stream.on("drain", onCapacity);
    // Otherwise the client's half of the stream would stay open.
    stream.on("end", () => stream.close(constants.NGHTTP2_CANCEL));
    stream.on("close", () => {
      this.#fail(noResponse(stream));
      // A closed stream never emits `drain`.
      onCapacity();
    });
  }

  /** Whether new calls may be sent on this stream. */
  get isUsable(): boolean {
    const { stream, options } = this;
    const isOpen = !stream.writableEnded && !stream.closed && !stream.destroyed;
    return isOpen && !this.#isStuck && options.source.isCurrent(stream);
  }

  /** Whether the peer reads more slowly than this side writes. */
  get isFull(): boolean {
    return this.stream.writableNeedDrain;
  }

  /** Sends the calls in one message. */
  send(calls: readonly PendingCall[]): void {
    const sentAtMs = this.options.clock.nowMs();
    for (const call of calls) {
      this.#inFlight.set(call.id, call);
      call.isSent = true;
      call.onAbandoned = (timedOut) => this.#abandon(call, timedOut, sentAtMs);
    }
    const message = encodeRequest(calls, [], this.streamHeaders);
    const bytes = message.reduce((sum, { length }) => sum + length, 0);
    if (bytes > this.#largest.bytes) this.#largest = { bytes, id: calls[0]?.id ?? 0 };
    this.#write(message);
  }

  #write(parts: readonly Uint8Array[]): void {
    this.stream.cork();
    for (const part of parts) this.stream.write(part);
    this.stream.uncork();
  }

  /** Sends no further calls. The peer ends the stream after its last response. */
  finish(): void {
    this.stream.end();
  }

  /** Handles a call that was cancelled or has timed out. */
  #abandon({ id }: PendingCall, timedOut: boolean, sentAtMs: number): void {
    if (!this.#inFlight.delete(id)) return;
    // The peer knows the deadline.
    if (!timedOut && !this.stream.writableEnded) this.#write(encodeRequest([], [id]));
    // Nothing was received since the call was sent, so later calls use a new stream.
    if (timedOut && this.#heardAtMs < sentAtMs) this.#isStuck = true;
    if (!this.#isStuck) return;
    if (this.#inFlight.size === 0) this.stream.close(constants.NGHTTP2_CANCEL);
    this.events.onCapacity();
  }

  #receive(piece: Buffer): void {
    this.#heardAtMs = this.options.clock.nowMs();
    this.options.source.notifyResponseByteRead(this.stream);
    try {
      for (const { flags, body } of this.#reader.push(piece)) {
        if ((flags & endStreamFlag) === 0) this.#settle(body);
        else this.#end(endStreamFromJson(body).error);
      }
    } catch (error) {
      const reason = messageOf(error);
      this.#abort(new TransportError("rejected", `the peer's responses cannot be read: ${reason}`, error));
    }
  }

  #settle(response: Uint8Array): void {
    for (const { id, failed, body } of readResponse(response)) {
      const call = this.#inFlight.get(id);
      if (failed) call?.fail(connectErrorOf(fromBinary(CallErrorSchema, body)));
      else call?.succeed(body);
      // The call is removed only now, so that it fails with the stream if its error cannot be decoded.
      this.#inFlight.delete(id);
    }
  }

  /** Handles the end of the peer's responses. */
  #end(error: ConnectError | undefined): void {
    for (const call of this.#takeAll()) call.fail(this.#errorFor(call, error));
    this.stream.close(constants.NGHTTP2_CANCEL);
  }

  /**
   * Older versions end the stream at once when a message is too large, even with calls in progress. They do not say which message it
   * was, but all earlier ones were smaller. So the calls in the largest message, and all later ones, have certainly not started.
   */
  #errorFor({ id }: PendingCall, error: ConnectError | undefined): Error {
    if (error?.code !== Code.ResourceExhausted) return error ?? notProcessed();
    // Ids wrap around.
    const distance = (id - this.#largest.id) | 0;
    if (distance === 0) return error;
    return distance > 0 ? notProcessed() : new TransportError("killed", error.rawMessage, error);
  }

  #abort(error: Error): void {
    this.#fail(error);
    this.stream.close(constants.NGHTTP2_CANCEL);
  }

  #fail(error: unknown): void {
    for (const call of this.#takeAll()) call.fail(error);
  }

  /** The calls are in the order in which they were made. */
  #takeAll(): readonly PendingCall[] {
    const calls = this.#inFlight.values().sort((a, b) => a.id - b.id);
    this.#inFlight.clear();
    return calls;
  }
}

/** The call is safe to retry, because the peer has certainly not started it. */
function notProcessed(): TransportError {
  return new TransportError("closing", "the peer ended the stream and did not begin this call");
}
