// Passes the requests of Node's HTTP/1.1 server to the call pipeline, or to the handler of pages.

import type { IncomingMessage, ServerResponse } from "node:http";
import type { Socket } from "node:net";
import { Code, ConnectError } from "@connectrpc/connect";
import { EndListeners } from "../../util/end-listeners.js";
import { isFromAllowedOrigin, type Pipeline, refuse, serveCall } from "../calls/pipeline.js";
import { type Connection, connectionOf } from "../connection.js";
import type { HeaderList, HttpStream } from "../http-stream.js";
import type { HeaderFields } from "../http2/header-encoder.js";
import type { RequestHeaders } from "../http2/request-headers.js";
import type { StreamReceiver } from "../http2/server-stream.js";
import {
  type ConnectionMemory,
  type MemoryAccount,
  type MemoryBudget,
  requestBytes,
} from "../memory/memory-budget.js";
import { servePage } from "./pages.js";

const SAFE_METHODS: readonly (string | undefined)[] = ["GET", "HEAD", "OPTIONS"];

type Done = () => void;

/** The part of a body that Node has read from the socket while the request is paused. */
const READ_AHEAD_BYTES = 128 * 1024;
/** Node reports nothing until a write is complete. Small writes show whether the client of a large response is reading. */
const WRITE_BYTES = 64 * 1024;

/** Returns the request listener for a server. It never throws. */
export function http1Adapter(
  pipeline: Pipeline,
  budget: MemoryBudget,
): (request: IncomingMessage, response: ServerResponse) => void {
  const memories = new WeakMap<Socket, ConnectionMemory>();
  const memoryOf = (socket: Socket): ConnectionMemory => {
    const known = memories.get(socket);
    if (known !== undefined) return known;
    const memory = budget.connect(socket.remoteAddress ?? "", () => socket.destroy());
    memories.set(socket, memory);
    socket.once("close", () => memory.close());
    return memory;
  };
  return (request, response) => {
    if (request.socket.destroyed) return;
    const stream = new Http1Stream(request, response, memoryOf(request.socket));
    if (!stream.memory.enforce()) return;
    if (isCrossSiteWrite(request) && !isFromAllowedOrigin(stream, pipeline)) {
      response.setHeader("connection", "close");
      const problem = "a web page of another site sent this request without an access token";
      refuse(stream, pipeline, new ConnectError(problem, Code.PermissionDenied));
    } else if (!serveCall(stream, pipeline)) servePage(request, response, pipeline);
  };
}

class Http1Stream implements HttpStream {
  readonly httpVersion = 1;
  readonly headers: RequestHeaders;
  readonly connection: Connection;
  readonly memory: MemoryAccount;
  readonly ending = new EndListeners();
  /** The data that has not been passed to Node yet. */
  readonly #queue: Uint8Array[] = [];
  #queuedBytes = 0;
  /** Ends the response once the queue is empty. */
  #finish: Done | undefined;
  #unsentBytes = 0;
  #hasPaused = false;
  /** The two reasons not to read: the call has paused the request, or a large request waits to be admitted. */
  #isPaused = false;
  #awaitsAdmission = false;

  constructor(
    private readonly request: IncomingMessage,
    private readonly response: ServerResponse,
    memory: ConnectionMemory,
  ) {
    const { socket, headers, method = "", url = "" } = request;
    this.connection = connectionOf(socket, () => socket);
    const scheme = this.connection.isEncrypted ? "https" : "http";
    this.headers = {
      ...headers,
      ":method": method,
      ":scheme": scheme,
      ":authority": headers.host,
      ":path": url,
    };
    // Node keeps the headers twice: as they came, and by name.
    this.memory = memory.open(2 * requestBytes(this.headers), () => this.abort());
    // Node has no event for writes, and those of pages have to be charged too.
    response.write = followedBy(response.write, this.#chargeUnsent);
    response.end = followedBy(response.end, this.#chargeUnsent);
    response.on("drain", this.#chargeUnsent);
    response.once("close", () => this.#close());
  }

  receive(receiver: StreamReceiver): void {
    const { request, response } = this;
    const isOpen = (): boolean =>
      !this.ending.hasEnded && !response.writableEnded && this.#finish === undefined;
    request.on("data", (piece: Buffer) => {
      if (!isOpen()) return;
      receiver.data(piece);
      if (!isOpen() || !this.memory.connection.delaysUpload(this.#onAdmitted)) return;
      this.#awaitsAdmission = true;
      this.#stopReading();
    });
    request.once("end", () => isOpen() && receiver.end());
    response.on("drain", () => this.#writeQueued() && receiver.drain?.());
    this.ending.onEnd(() => receiver.close?.());
  }

  pause(): void {
    this.#isPaused = true;
    this.#stopReading();
  }

  resume(): void {
    this.#isPaused = false;
    if (!this.#awaitsAdmission) this.request.resume();
  }

  addHeaders(fields: HeaderFields): void {
    for (const [name, value] of fields) this.response.appendHeader(name, value);
  }

  respond({ status, fields }: HeaderList, isAll = false): void {
    if (this.ending.hasEnded) return;
    this.addHeaders(fields);
    this.response.statusCode = status;
    if (isAll) this.end();
  }

  write(data: Uint8Array): boolean {
    if (this.ending.hasEnded) return true;
    this.#queue.push(data);
    this.#queuedBytes += data.length;
    return this.#writeQueued();
  }

  end(data?: Uint8Array, trailers?: HeaderList): void {
    if (this.ending.hasEnded) return;
    // Discards the rest of the body: many clients read nothing until they have sent it.
    this.request.resume();
    if (this.#queue.length === 0 && (data?.length ?? 0) <= WRITE_BYTES) {
      this.#end(data, trailers);
      return;
    }
    this.#finish = () => this.#end(undefined, trailers);
    if (data !== undefined) this.write(data);
  }

  abort(): void {
    this.request.socket.destroy();
    this.#close();
  }

  #stopReading(): void {
    this.request.pause();
    if (!this.#hasPaused) this.memory.add(READ_AHEAD_BYTES);
    this.#hasPaused = true;
  }

  readonly #onAdmitted = (): void => {
    this.#awaitsAdmission = false;
    if (!this.#isPaused) this.request.resume();
  };

  /** Returns whether Node accepts more data. */
  #writeQueued(): boolean {
    const { response } = this;
    for (
      let first = this.#queue[0];
      first !== undefined && !response.writableNeedDrain;
      first = this.#queue[0]
    ) {
      const data = first.subarray(0, WRITE_BYTES);
      if (data.length === first.length) this.#queue.shift();
      else this.#queue[0] = first.subarray(WRITE_BYTES);
      this.#queuedBytes -= data.length;
      this.memory.sentBytes += data.length;
      response.write(data);
    }
    if (this.#queue.length === 0 && !response.writableEnded) this.#finish?.();
    this.#chargeUnsent();
    return this.ending.hasEnded || !response.writableNeedDrain;
  }

  #end(data: Uint8Array | undefined, trailers: HeaderList | undefined): void {
    if (trailers !== undefined) {
      // Trailers need chunked encoding, which Node uses only if the body is written before the end.
      this.response.write(data ?? "");
      this.response.addTrailers([...trailers.fields].map(([name, value]): [string, string] => [name, value]));
    }
    this.response.end(trailers === undefined ? data : undefined);
  }

  readonly #chargeUnsent = (): void => {
    const unsentBytes = this.response.writableLength + this.#queuedBytes;
    this.memory.queue(unsentBytes - this.#unsentBytes);
    this.#unsentBytes = unsentBytes;
    this.memory.enforce();
  };

  #close(): void {
    if (this.ending.hasEnded) return;
    this.#queue.length = 0;
    this.#finish = undefined;
    this.memory.close();
    this.ending.end();
  }
}

function followedBy<Result>(method: (...args: never[]) => Result, after: Done): () => Result {
  return function (this: unknown, ...args: never[]): Result {
    const result = method.apply(this, args);
    after();
    return result;
  };
}

/**
 * Protects against cross-site request forgery: a request from a page of another site must not be authorized only because the browser
 * runs on a node's machine or has a certificate. Returns whether a page of another site sent this request without a token.
 */
export function isCrossSiteWrite({ method, headers }: Pick<IncomingMessage, "method" | "headers">): boolean {
  const token = headers.authorization ?? headers["token"];
  if (SAFE_METHODS.includes(method) || token !== undefined) return false;
  // Browsers send `sec-fetch-site` only to trusted origins. Otherwise, `origin` must match `host`.
  const site = headers["sec-fetch-site"];
  if (site !== undefined) return site !== "same-origin" && site !== "none";
  const { origin } = headers;
  return origin !== undefined && hostOf(origin) !== headers.host;
}

function hostOf(origin: string): string | undefined {
  return URL.canParse(origin) ? new URL(origin).host : undefined;
}
