// Serves CallService.Exchange on an HTTP/2 stream, in the binary Connect protocol without compression.

import { Code, ConnectError } from "@connectrpc/connect";
import { FailureDetail_Kind } from "../../gen/raftnode/common_pb.js";
import type { Cancel } from "../../util/clock.js";
import { onAbortOf } from "../../util/shared-signal.js";
import type { Routing } from "../calls/routing.js";
import type { Connection } from "../connection.js";
import { errorOfKind } from "../failure-detail.js";
import { encodeHeaders } from "../http2/header-encoder.js";
import type { RequestHeaders } from "../http2/request-headers.js";
import type { ServerStream, StreamReceiver } from "../http2/server-stream.js";
import { endStreamFrame } from "../protocols/connect.js";
import { STREAM_CONTENT_TYPE } from "../sessions/message-stream.js";
import { FRAME_PREFIX_BYTES, FrameReader, FrameTooLarge } from "../wire/message-frames.js";
import { Exchange } from "./exchange.js";
import { EXCHANGE_PATH, MAX_SHARED_BYTES } from "./exchange-codec.js";

const HEADERS = encodeHeaders(200, [["content-type", STREAM_CONTENT_TYPE]]);

/** Whether the stream carries an exchange that `ExchangeStream` can read. */
export function isExchange(headers: RequestHeaders): boolean {
  return (
    headers[":path"] === EXCHANGE_PATH &&
    headers[":method"] === "POST" &&
    headers["content-type"] === STREAM_CONTENT_TYPE &&
    (headers["connect-content-encoding"] ?? "identity") === "identity"
  );
}

/** Limits the wait for running calls after a malformed message. The client retries later calls only when the stream has ended. */
const ERROR_GRACE_MS = 1_000;

/**
 * Serves calls until the client ends its request, a message is malformed, or the node shuts down. The stream then ends with the
 * last call in flight, or after `ERROR_GRACE_MS` if a message was malformed.
 */
export class ExchangeStream implements StreamReceiver {
  readonly #stream: ServerStream;
  readonly #reader: FrameReader;
  readonly #exchange: Exchange;
  readonly #cancelShutdown: Cancel;
  /** Whether the stream accepts no more calls. */
  #isLast = false;
  #hasData = false;
  #hasEnded = false;
  /** Set if the stream ends because of the client's error. */
  #error: ConnectError | undefined;
  #graceTimer: NodeJS.Timeout | undefined;

  constructor(stream: ServerStream, connection: Connection, routing: Routing) {
    this.#stream = stream;
    this.#reader = new FrameReader(routing.maxBytes + MAX_SHARED_BYTES);
    this.#exchange = new Exchange({
      routing,
      connection,
      headers: stream.headers,
      memory: stream.memory,
      send: (response) => stream.write(response),
      onCapacity: () => stream.resume(),
      onIdle: () => {
        if (this.#isLast) this.#end();
      },
      onMalformed: (error) => this.#endWith(error),
    });
    stream.respond(HEADERS);
    this.#cancelShutdown = onAbortOf(routing.shutdownSignal, () => this.end());
    if (routing.shutdownSignal.aborted) this.end();
  }

  data(piece: Buffer): void {
    if (this.#isLast) return;
    try {
      let hasMessage = false;
      for (const { flags, body } of this.#reader.push(piece)) {
        hasMessage = true;
        this.#stream.memory.holdUpload(0);
        if (flags !== 0) throw new Error("a message with flags: this stream was opened without compression");
        this.#exchange.take(body);
        if (this.#isLast) return;
      }
      const beginsStream = !this.#hasData;
      this.#hasData = true;
      if (beginsStream && !hasMessage) this.#exchange.authenticateEarly(piece.subarray(FRAME_PREFIX_BYTES));
      this.#stream.memory.holdUpload(this.#reader.heldBytes);
    } catch (error) {
      this.#endWith(
        error instanceof FrameTooLarge
          ? errorOfKind(FailureDetail_Kind.REQUEST_TOO_LARGE, error.message)
          : ConnectError.from(error, Code.InvalidArgument),
      );
    }
    if (!this.#exchange.hasCapacity) this.#stream.pause();
  }

  end(): void {
    this.#isLast = true;
    if (this.#exchange.isIdle) this.#end();
  }

  drain(): void {
    this.#exchange.resume();
  }

  close(): void {
    clearTimeout(this.#graceTimer);
    this.#cancelShutdown();
    this.#isLast = true;
    this.#exchange.abandon();
  }

  #endWith(error: ConnectError): void {
    this.#error = error;
    this.#graceTimer ??= setTimeout(() => this.#end(), ERROR_GRACE_MS);
    this.end();
  }

  #end(): void {
    clearTimeout(this.#graceTimer);
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    this.#stream.end(endStreamFrame(this.#error));
  }
}
