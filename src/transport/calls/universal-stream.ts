// A request on HTTP/2 that connect-es frames, because it is rare or streams: from the stream to connect-es's handler and back.

import { constants } from "node:http2";
import { Code, ConnectError } from "@connectrpc/connect";
import type { UniversalHandler, UniversalServerResponse } from "@connectrpc/connect/protocol";
import { encodeHeaders, encodeTrailers } from "../http2/header-encoder.js";
import type { ServerStream, StreamReceiver } from "../http2/server-stream.js";
import { describeError } from "../transport-errors.js";
import { withGrpcMessage } from "../wire/grpc-message.js";
import { webHeaders } from "./call-context.js";
import { type Connection, valuesOf } from "./connection.js";
import { guardedRequest } from "./guarded-request.js";
import type { UnaryStreamServices } from "./unary-stream.js";

export function serveUniversalStream(
  stream: ServerStream,
  connection: Connection,
  handler: UniversalHandler,
  services: UnaryStreamServices,
): void {
  const { headers } = stream;
  const authority = `${headers[":scheme"]}://${headers[":authority"] ?? headers.host ?? ""}`;
  // gRPC clients that balance between several addresses send all of them as the authority.
  const url = new URL(
    headers[":path"] ?? "",
    URL.canParse(authority) ? authority : "http://unknown",
  ).toString();
  const call = new UniversalCall(stream);
  stream.receive(call);
  const request = {
    httpVersion: "2.0",
    url,
    method: headers[":method"] ?? "",
    header: webHeaders(headers),
    body: call.body(),
    signal: call.signal,
    contextValues: valuesOf(connection),
  };
  const giveUp = (): void => stream.reset(constants.NGHTTP2_ENHANCE_YOUR_CALM);
  handler(guardedRequest(request, handler, services, giveUp))
    .then((response) => call.answer(withGrpcMessage(response)))
    .catch((error: unknown) => {
      if (call.signal.aborted) return;
      const problem = { path: handler.requestPath, error: describeError(error) };
      services.logger.warn(problem, "a response could not be written");
      stream.reset(constants.NGHTTP2_INTERNAL_ERROR);
    });
}

class UniversalCall implements StreamReceiver {
  readonly #stream: ServerStream;
  readonly #controller = new AbortController();
  readonly #pieces: Buffer[] = [];
  #hasRequestEnded = false;
  /** Resolves the wait for more of the request, or for room for the response. */
  #wakeReader: () => void = () => {};
  #wakeWriter: () => void = () => {};

  constructor(stream: ServerStream) {
    this.#stream = stream;
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  data(piece: Buffer): void {
    this.#pieces.push(piece);
    this.#stream.pause();
    this.#wakeReader();
  }

  end(): void {
    this.#hasRequestEnded = true;
    this.#wakeReader();
  }

  drain(): void {
    this.#wakeWriter();
  }

  close(): void {
    this.#controller.abort(new ConnectError("the client ended the call", Code.Canceled));
    this.#wakeReader();
    this.#wakeWriter();
  }

  async *body(): AsyncGenerator<Uint8Array> {
    for (;;) {
      const piece = this.#pieces.shift();
      if (piece !== undefined) {
        yield piece;
        continue;
      }
      if (this.#hasRequestEnded) return;
      this.signal.throwIfAborted();
      await new Promise<void>((resolve) => {
        this.#wakeReader = resolve;
        this.#stream.resume();
      });
    }
  }

  async answer(response: UniversalServerResponse): Promise<void> {
    const stream = this.#stream;
    const pieces = response.body?.[Symbol.asyncIterator]();
    try {
      // Handlers set headers until the first message is there.
      let next = await pieces?.next();
      const isAll = next?.value === undefined && response.trailer === undefined;
      stream.respond(encodeHeaders(response.status, response.header ?? []), isAll);
      for (; next?.done === false && !stream.hasEnded; next = await pieces?.next()) {
        if (!stream.write(next.value)) await this.#drained();
      }
      stream.end(undefined, response.trailer && encodeTrailers(response.trailer));
    } finally {
      await pieces?.return?.();
    }
  }

  #drained(): Promise<void> {
    return new Promise((resolve) => {
      this.#wakeWriter = resolve;
    });
  }
}
