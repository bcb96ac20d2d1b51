// Presents an HTTP/2 stream as the request and response of `node:http`, which handlers of pages expect.

import {
  IncomingMessage,
  type OutgoingHttpHeader,
  type OutgoingHttpHeaders,
  ServerResponse,
} from "node:http";
import { constants } from "node:http2";
import type { Socket } from "node:net";
import { encodeHeaders } from "../http2/header-encoder.js";
import { isPlainField } from "../http2/request-headers.js";
import type { ServerStream } from "../http2/server-stream.js";

type Done = () => void;
type Written = (error: Error | null | undefined) => void;
type GivenHeaders = OutgoingHttpHeaders | OutgoingHttpHeader[];

/** Node's two objects, and the part of the body that the request buffers before it pauses the stream. */
const OBJECT_BYTES = 96 * 1024;

export function nodeObjectsOf(
  stream: ServerStream,
  socket: Socket,
): { readonly request: IncomingMessage; readonly response: ServerResponse } {
  const request = new PageRequest(stream, socket);
  const response = new PageResponse(request, stream);
  stream.memory.add(OBJECT_BYTES);
  stream.receive({
    data: (piece) => {
      if (!request.push(Buffer.from(piece))) stream.pause();
    },
    end: () => {
      request.complete = true;
      request.push(null);
    },
    drain: () => process.nextTick(() => response.emit("drain")),
    close: () => {
      if (!request.complete) request.destroy();
      response.streamClosed();
    },
  });
  return { request, response };
}

// Methods are own properties below, because frameworks such as Express replace the prototypes of both objects.

class PageRequest extends IncomingMessage {
  constructor(stream: ServerStream, socket: Socket) {
    super(socket);
    const { ":method": method, ":path": url, ":authority": host, ":scheme": _, ...headers } = stream.headers;
    this.method = method;
    this.url = url;
    this.headers = host === undefined ? headers : { host, ...headers };
    this.httpVersion = "2.0";
    this.httpVersionMajor = 2;
    this.httpVersionMinor = 0;
    this._read = () => stream.resume();
    // The inherited method would close the socket, which other streams share.
    this._destroy = (_error, done) => done();
  }
}

class PageResponse extends ServerResponse {
  #hasHeaders = false;
  #isFinished = false;

  constructor(
    request: IncomingMessage,
    private readonly http2: ServerStream,
  ) {
    super(request);
    Object.defineProperties(this, {
      headersSent: { get: () => this.#hasHeaders },
      writableFinished: { get: () => this.#isFinished },
    });
  }

  override writeHead = (status: number, reason?: string | GivenHeaders, headers?: GivenHeaders): this => {
    this.statusCode = status;
    const given = (typeof reason === "string" ? headers : (reason ?? headers)) ?? {};
    if (Array.isArray(given)) {
      for (let at = 0; at < given.length; at += 2) this.appendHeader(`${given[at]}`, `${given[at + 1]}`);
    } else for (const [name, value] of Object.entries(given)) this.setHeader(name, value ?? "");
    this.flushHeaders();
    return this;
  };

  override flushHeaders = (): void => {
    if (this.#hasHeaders) return;
    this.#hasHeaders = true;
    const fields = Object.entries(this.getHeaders()).flatMap(([name, values = []]) =>
      [values].flat().map((value) => [name, String(value).trim()] as const),
    );
    // Headers such as `keep-alive` describe an HTTP/1.1 connection, and are errors in HTTP/2.
    const allowed = fields.filter(([name, value]) => isPlainField(name, value));
    this.http2.respond(encodeHeaders(this.statusCode, allowed));
  };

  override write = (
    chunk: string | Uint8Array,
    encoding?: BufferEncoding | Written,
    done?: Written,
  ): boolean => {
    this.flushHeaders();
    const hasCapacity = this.http2.write(this.#bodyOf(chunk, encoding));
    const callback = typeof encoding === "function" ? encoding : done;
    if (callback !== undefined) setImmediate(callback, undefined);
    return hasCapacity && !this.destroyed;
  };

  override end = (
    chunk?: string | Uint8Array | Done,
    encoding?: BufferEncoding | Done,
    done?: Done,
  ): this => {
    for (const each of [chunk, encoding, done]) if (typeof each === "function") this.once("finish", each);
    this.flushHeaders();
    this.finished = true;
    this.http2.end(typeof chunk === "function" ? undefined : this.#bodyOf(chunk ?? "", encoding));
    return this;
  };

  override destroy = (): this => {
    this.http2.reset(constants.NGHTTP2_INTERNAL_ERROR);
    return this;
  };

  readonly streamClosed = (): void => {
    this.destroyed = true;
    this.#isFinished = this.finished;
    process.nextTick(() => {
      if (this.#isFinished) this.emit("finish");
      this.emit("close");
    });
  };

  #bodyOf(chunk: string | Uint8Array, encoding: BufferEncoding | Written | undefined): Uint8Array {
    if (this.req.method === "HEAD" || this.statusCode === 204 || this.statusCode === 304)
      return Buffer.alloc(0);
    // Bytes are copied, because the handler may reuse them after its callback.
    if (typeof chunk !== "string") return Buffer.from(chunk);
    return Buffer.from(chunk, typeof encoding === "string" ? encoding : undefined);
  }
}
