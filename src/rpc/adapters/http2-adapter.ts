// Passes the streams of an HTTP/2 connection to the call pipeline, to an exchange, or to the handler of pages.

import { constants } from "node:http2";
import type { Socket } from "node:net";
import type { CallEnding } from "../../util/call-ending.js";
import { type Pipeline, serveCall } from "../calls/pipeline.js";
import { type Connection, connectionOf } from "../connection.js";
import { ExchangeStream, isExchange } from "../exchange/exchange-server.js";
import { HeaderList, type HttpStream } from "../http-stream.js";
import { encodeHeaders, encodeTrailers, type HeaderFields } from "../http2/header-encoder.js";
import type { RequestHeaders } from "../http2/request-headers.js";
import type { ServerStream, StreamReceiver } from "../http2/server-stream.js";
import type { MemoryAccount } from "../memory/memory-budget.js";
import { nodeObjectsOf } from "./http2-pages.js";
import { servePage } from "./pages.js";

/** Never throws. */
export function serveHttp2(stream: ServerStream, socket: Socket, pipeline: Pipeline): void {
  const connection = connectionOf(socket, () => socket);
  if (isExchange(stream.headers)) {
    stream.receive(new ExchangeStream(stream, connection, pipeline.routing));
    return;
  }
  const http = new Http2Stream(stream, connection);
  if (serveCall(http, pipeline)) return;
  const { request, response } = nodeObjectsOf(stream, socket);
  for (const [name, value] of http.addedHeaders ?? []) response.appendHeader(name, value);
  servePage(request, response, pipeline);
}

/**
 * connect-node reports a reset stream as `Internal`, whatever its code. Every protocol maps this status to `Unavailable`, which unlike
 * `ResourceExhausted` does not suggest that the call had no effect.
 */
const EVICTED_STATUS = 503;
const EVICTED = encodeHeaders(EVICTED_STATUS, []);

class Http2Stream implements HttpStream {
  readonly httpVersion = 2;
  readonly headers: RequestHeaders;
  readonly memory: MemoryAccount;
  addedHeaders: HeaderFields | undefined;

  constructor(
    private readonly stream: ServerStream,
    readonly connection: Connection,
  ) {
    this.headers = stream.headers;
    this.memory = stream.memory;
    stream.evictionResponse = EVICTED;
  }

  get ending(): CallEnding {
    return this.stream;
  }

  receive(receiver: StreamReceiver): void {
    this.stream.receive(receiver);
  }

  pause(): void {
    this.stream.pause();
  }

  resume(): void {
    this.stream.resume();
  }

  addHeaders(fields: HeaderFields): void {
    this.addedHeaders = [...(this.addedHeaders ?? []), ...fields];
    this.stream.evictionResponse = encodeHeaders(EVICTED_STATUS, this.addedHeaders);
  }

  respond(given: HeaderList, isAll?: boolean): void {
    const added = this.addedHeaders;
    const headers = added === undefined ? given : new HeaderList([...given.fields, ...added], given.status);
    headers.encoded ??= encodeHeaders(headers.status, headers.fields);
    this.stream.respond(headers.encoded, isAll);
  }

  write(data: Uint8Array): boolean {
    return this.stream.write(data);
  }

  end(data?: Uint8Array, trailers?: HeaderList): void {
    if (trailers !== undefined) trailers.encoded ??= encodeTrailers(trailers.fields);
    this.stream.end(data, trailers?.encoded);
  }

  abort(): void {
    this.stream.reset(constants.NGHTTP2_INTERNAL_ERROR);
  }
}
