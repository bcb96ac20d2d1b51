// The client side of a long-lived bidirectional stream in the binary Connect protocol. It needs no promise for a message.

import type { ClientHttp2Stream } from "node:http2";
import type { ConnectError } from "@connectrpc/connect";
import { endStreamFlag, endStreamFromJson } from "@connectrpc/connect/protocol-connect";
import { messageOf } from "../../util/thrown.js";
import { TransportError } from "../transport-errors.js";
import { FrameReader } from "../wire/message-frames.js";
import { cancelSoon } from "./safe-resets.js";
import { noResponse, type StreamSource } from "./stream-source.js";

export const STREAM_CONTENT_TYPE = "application/connect+proto";
export const STREAM_HEADERS = { "content-type": STREAM_CONTENT_TYPE, "connect-protocol-version": "1" };

export type StreamEnd =
  /** The peer has responded with this HTTP status, or in another protocol. */
  | { readonly kind: "refused"; readonly status: number }
  /** The peer has ended its responses. */
  | { readonly kind: "ended"; readonly error: ConnectError | undefined }
  | { readonly kind: "broken"; readonly error: unknown };

export interface MessageStreamOptions {
  readonly source: StreamSource;
  /** The size limit of a received message. */
  readonly maxBytes: number;
  /** An error that it throws breaks the stream. */
  readonly onMessage: (message: Uint8Array) => void;
  /** Is called once, unless the stream is cancelled. */
  readonly onEnd: (end: StreamEnd) => void;
}

export class MessageStream {
  readonly #reader: FrameReader;
  #hasEnded = false;

  /** @param stream a POST request with `STREAM_HEADERS` */
  constructor(
    private readonly stream: ClientHttp2Stream,
    private readonly options: MessageStreamOptions,
  ) {
    this.#reader = new FrameReader(options.maxBytes);
    stream.on("response", ({ ":status": status = 0, "content-type": type = STREAM_CONTENT_TYPE }) => {
      options.source.notifyResponseByteRead(stream);
      if (status !== 200 || !type.startsWith(STREAM_CONTENT_TYPE)) this.#end({ kind: "refused", status });
    });
    stream.on("data", (piece: Buffer) => this.#receive(piece));
    stream.on("error", (error) => this.#end({ kind: "broken", error }));
    // Otherwise the client's half of the stream would stay open.
    stream.on("end", () => cancelSoon(stream));
    stream.on("close", () => this.#end({ kind: "broken", error: noResponse(stream) }));
  }

  /** Whether further messages should be sent on this stream. */
  get isUsable(): boolean {
    const { stream } = this;
    return this.#isWritable && !stream.closed && !stream.destroyed && this.options.source.isCurrent(stream);
  }

  get #isWritable(): boolean {
    return !this.#hasEnded && !this.stream.readableEnded && !this.stream.writableEnded;
  }

  /** @param frame a message with its prefix, or a part of one. It must not be modified until the peer has read it */
  write(frame: Uint8Array): void {
    if (this.#isWritable) this.stream.write(frame);
  }

  /** Sends no further messages. The peer ends the stream after its last response. */
  finish(): void {
    this.stream.end();
  }

  cancel(): void {
    this.#hasEnded = true;
    cancelSoon(this.stream);
  }

  #receive(piece: Buffer): void {
    this.options.source.notifyResponseByteRead(this.stream);
    try {
      for (const { flags, body } of this.#reader.push(piece)) {
        if (this.#hasEnded) return;
        if ((flags & endStreamFlag) === 0) this.options.onMessage(body);
        else this.#end({ kind: "ended", error: endStreamFromJson(body).error });
      }
    } catch (cause) {
      const problem = `the peer's responses cannot be read: ${messageOf(cause)}`;
      this.#end({ kind: "broken", error: new TransportError("rejected", problem, cause) });
    }
  }

  #end(end: StreamEnd): void {
    if (this.#hasEnded) return;
    this.cancel();
    this.options.onEnd(end);
  }
}

/** The error for messages that were sent on a stream whose refusal does not prove that they were ignored. */
export function refusalOf(status: number): TransportError {
  return new TransportError("reset", `the peer, or a proxy in front of it, responded with HTTP ${status}`);
}
