// Sends the request of a `inMemoryStream` to a real HTTP/1.1 server over an in-memory socket, so that one test covers both HTTP versions.

import {
  type ClientRequest,
  createServer,
  type IncomingMessage,
  type OutgoingHttpHeaders,
  type RequestListener,
  request as sendRequest,
} from "node:http";
import { constants } from "node:http2";
import type { Socket } from "node:net";
import { Duplex } from "node:stream";
import { encodeHeaders } from "../../../src/rpc/http2/header-encoder.js";
import { isPlainField, type RequestHeaders } from "../../../src/rpc/http2/request-headers.js";
import type { ServerStream, StreamReceiver } from "../../../src/rpc/http2/server-stream.js";

export function inMemoryHttp1(handler: RequestListener): (stream: ServerStream, socket: Socket) => void {
  const server = createServer(handler);
  return (stream, socket) => {
    const inMemory = new BridgeSocket(socket);
    const request = new BridgedRequest(stream, inMemory);
    server.emit("connection", new BridgeSocket(socket, inMemory));
    stream.receive(request);
  };
}

class BridgedRequest implements StreamReceiver {
  readonly #stream: ServerStream;
  readonly #request: ClientRequest;
  #response: IncomingMessage | undefined;

  constructor(stream: ServerStream, socket: BridgeSocket) {
    this.#stream = stream;
    const { headers } = stream;
    this.#request = sendRequest({
      createConnection: () => socket,
      method: headers[":method"],
      path: headers[":path"],
      headers: http1Headers(headers),
    });
    this.#request.on("error", () => stream.reset(constants.NGHTTP2_INTERNAL_ERROR));
    this.#request.on("drain", () => stream.resume());
    this.#request.on("response", (response) => {
      this.#response = response;
      stream.respond(encodeHeaders(response.statusCode ?? constants.HTTP_STATUS_OK, http2Headers(response)));
      response.on("data", (piece: Buffer) => {
        if (!stream.write(piece)) response.pause();
      });
      response.on("end", () => stream.end());
      response.on("error", () => stream.reset(constants.NGHTTP2_INTERNAL_ERROR));
    });
  }

  data(piece: Buffer): void {
    if (!this.#request.write(piece)) this.#stream.pause();
  }

  end(): void {
    this.#request.end();
  }

  drain(): void {
    this.#response?.resume();
  }

  close(): void {
    this.#request.destroy();
  }
}

/** One end of an in-memory connection. It reports the address of the socket on which the request really arrived. */
class BridgeSocket extends Duplex {
  #other: BridgeSocket | undefined;
  /** Completes the other end's last write once this end has read it. */
  #wasRead: () => void = () => {};

  constructor(
    private readonly outer: Socket,
    other?: BridgeSocket,
  ) {
    super();
    this.#other = other;
    if (other !== undefined) other.#other = this;
  }

  get remoteAddress(): string | undefined {
    return this.outer.remoteAddress;
  }

  override _read(): void {
    const wasRead = this.#wasRead;
    this.#wasRead = () => {};
    wasRead();
  }

  override _write(piece: Buffer, _encoding: string, done: () => void): void {
    // An empty piece would never be read, so its write would never complete.
    if (this.#other === undefined || piece.length === 0) {
      done();
      return;
    }
    this.#other.#wasRead = done;
    this.#other.push(piece);
  }

  override _final(done: () => void): void {
    this.#other?.push(null);
    done();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    done(error);
    this.#other?.destroy();
  }
}

function http1Headers(headers: RequestHeaders): OutgoingHttpHeaders {
  const plain = Object.entries(headers).filter(([name]) => !name.startsWith(":"));
  const authority = headers[":authority"];
  return { ...(authority === undefined ? {} : { host: authority }), ...Object.fromEntries(plain) };
}

/** Omits connection-specific headers, which HTTP/2 forbids. */
function http2Headers({ headers }: IncomingMessage): [string, string][] {
  return Object.entries(headers).flatMap(([name, value = []]) =>
    [value]
      .flat()
      .filter((each) => isPlainField(name, each))
      .map((each): [string, string] => [name, each]),
  );
}
