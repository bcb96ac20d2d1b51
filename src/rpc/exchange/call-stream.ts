// One stream of CallService.Exchange from the client's side: sends calls on it and gives each the answer that comes back.

import type { ClientHttp2Stream } from "node:http2";
import { fromBinary } from "@bufbuild/protobuf";
import { Code, type ConnectError } from "@connectrpc/connect";
import { endStreamFlag, endStreamFromJson } from "@connectrpc/connect/protocol-connect";
import { CallErrorSchema } from "../../gen/service_pb.js";
import type { Clock } from "../../node/ports.js";
import { RingMap } from "../../util/ring-map.js";
import { messageOf } from "../../util/thrown.js";
import { NGHTTP2_CANCEL, noResponse, type StreamSource } from "../sessions/stream-response.js";
import { TransportError } from "../transport-errors.js";
import { connectErrorOf } from "../wire/call-error.js";
import { FrameReader } from "../wire/message-frames.js";
import { encodeRequest, MAX_SHARED_BYTES, readResponse } from "./exchange-codec.js";
import type { PendingCall } from "./pending-call.js";

export interface CallStreamOptions {
  readonly source: StreamSource;
  readonly clock: Clock;
  /** Of one answer. */
  readonly maxResponseBytes: number;
}

/** That a stream was opened with: calls that have this very object do not repeat them. */
export type StreamHeaders = Readonly<Record<string, string>> | undefined;

interface CallStreamEvents {
  /** Calls that wait can go: on this stream, or on another one if it is of no more use. */
  readonly onRoom: () => void;
  /** The peer does not serve exchanges; with the status of its answer, and the calls that were sent. */
  readonly onRefused: (status: number, calls: readonly PendingCall[]) => void;
}

export const EXCHANGE_CONTENT_TYPE = "application/connect+proto";

/** One stream, and the calls on it that have no answer yet. */
export class CallStream {
  readonly #underWay = new RingMap<PendingCall>();
  readonly #reader: FrameReader;
  #heardAtMs: number;
  #isStuck = false;
  /** The largest message that was sent, and the first call in it. */
  #largest = { bytes: 0, id: 0 };

  constructor(
    private readonly stream: ClientHttp2Stream,
    private readonly options: CallStreamOptions,
    readonly streamHeaders: StreamHeaders,
    private readonly events: CallStreamEvents,
  ) {
    const { onRoom, onRefused } = events;
    this.#reader = new FrameReader(options.maxResponseBytes + MAX_SHARED_BYTES);
    this.#heardAtMs = options.clock.nowMs();
    stream.on("error", (error) => this.#fail(error));
    stream.on("response", ({ ":status": status = 0, "content-type": type }) => {
      options.source.notifyResponseByteRead(stream);
      if (status === 200 && (type ?? EXCHANGE_CONTENT_TYPE).startsWith(EXCHANGE_CONTENT_TYPE)) return;
      onRefused(status, this.#takeAll());
      stream.close(NGHTTP2_CANCEL);
    });
    stream.on("data", (piece: Buffer) => this.#receive(piece));
    stream.on("drain", onRoom);
    // This side's half would stay open.
    stream.on("end", () => stream.close(NGHTTP2_CANCEL));
    stream.on("close", () => {
      this.#fail(noResponse(stream));
      // It will never drain.
      onRoom();
    });
  }

  /** For calls that have not been sent yet. */
  get isUsable(): boolean {
    const { stream, options } = this;
    const isOpen = !stream.writableEnded && !stream.closed && !stream.destroyed;
    return isOpen && !this.#isStuck && options.source.isCurrent(stream);
  }

  /** The peer does not read as fast as this side writes. */
  get isFull(): boolean {
    return this.stream.writableNeedDrain;
  }

  /** In one message. */
  send(calls: readonly PendingCall[]): void {
    const sentAtMs = this.options.clock.nowMs();
    for (const call of calls) {
      this.#underWay.set(call.id, call);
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

  /** No further call is sent; the peer ends the stream when it has answered the last one. */
  finish(): void {
    this.stream.end();
  }

  /** The call was given up. */
  #abandon({ id }: PendingCall, timedOut: boolean, sentAtMs: number): void {
    if (!this.#underWay.delete(id)) return;
    // The peer knows the deadline.
    if (!timedOut && !this.stream.writableEnded) this.#write(encodeRequest([], [id]));
    // Nothing at all was heard since: the next calls had better take another stream.
    if (timedOut && this.#heardAtMs < sentAtMs) this.#isStuck = true;
    if (!this.#isStuck) return;
    if (this.#underWay.size === 0) this.stream.close(NGHTTP2_CANCEL);
    this.events.onRoom();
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
      this.#giveUp(new TransportError("rejected", `the peer's responses cannot be read: ${reason}`, error));
    }
  }

  #settle(response: Uint8Array): void {
    for (const { id, failed, body } of readResponse(response)) {
      const call = this.#underWay.get(id);
      if (failed) call?.fail(connectErrorOf(fromBinary(CallErrorSchema, body)));
      else call?.succeed(body);
      // Not earlier: if its error cannot be read, it fails with the stream.
      this.#underWay.delete(id);
    }
  }

  /** The peer answers nothing more. */
  #end(error: ConnectError | undefined): void {
    for (const call of this.#takeAll()) call.fail(this.#errorFor(call, error));
    this.stream.close(NGHTTP2_CANCEL);
  }

  /**
   * When a message is too large, earlier versions end the stream at once, whatever they have begun. They do not say which one it was, but
   * all before it were smaller: so the largest has certainly not begun, nor has what came behind that.
   */
  #errorFor({ id }: PendingCall, error: ConnectError | undefined): Error {
    if (error?.code !== Code.ResourceExhausted) return error ?? notProcessed();
    // Ids begin anew some day.
    const distance = (id - this.#largest.id) | 0;
    if (distance === 0) return error;
    return distance > 0 ? notProcessed() : new TransportError("killed", error.rawMessage, error);
  }

  #giveUp(error: Error): void {
    this.#fail(error);
    this.stream.close(NGHTTP2_CANCEL);
  }

  #fail(error: unknown): void {
    for (const call of this.#takeAll()) call.fail(error);
  }

  /** In the order in which they were made. */
  #takeAll(): readonly PendingCall[] {
    const calls = this.#underWay.values().sort((a, b) => a.id - b.id);
    this.#underWay.clear();
    return calls;
  }
}

/** Safe to be sent again: the peer has answered every call that it had begun, or had not come to this one. */
function notProcessed(): TransportError {
  return new TransportError("closing", "the peer ended the stream and did not begin this call");
}
