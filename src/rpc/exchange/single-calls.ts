// Unary calls to a peer that serves no exchange: each on a stream of its own, by gRPC or by Connect, whichever the peer
// answers. What it speaks is found out once per connection.

import type { IncomingHttpHeaders } from "node:http2";
import { Code, ConnectError } from "@connectrpc/connect";
import { errorFromJsonBytes } from "@connectrpc/connect/protocol-connect";
import { codeFromHttpStatus, findTrailerError } from "@connectrpc/connect/protocol-grpc";
import type { Clock } from "../../node/ports.js";
import { type Backoff, fullBackoffMs } from "../../util/backoff.js";
import {
  NGHTTP2_CANCEL,
  responseOn,
  type StreamResponse,
  type StreamSource,
} from "../sessions/stream-response.js";
import { TransportError } from "../transport-errors.js";
import { FRAME_PREFIX_BYTES, FrameReader, writeFramePrefix } from "../wire/message-frames.js";
import type { OutgoingCall } from "./exchange-codec.js";

export interface SingleCallsOptions {
  readonly source: StreamSource;
  readonly clock: Clock;
  /** Of one answer. */
  readonly maxResponseBytes: number;
}

/** A call that may be given up by its caller. */
export interface SingleCall extends OutgoingCall {
  readonly isOver: boolean;
  onAbandoned: (timedOut: boolean) => void;
}

type Protocol = "grpc" | "connect";

/**
 * When an exchange is tried again on the same connection: soon after an answer that says more about this moment than about the peer,
 * and some day in any case. With a proxy in between, a connection outlives the peer behind it, which may serve exchanges when it is back.
 */
const RETRY_EXCHANGE: Backoff = { firstMs: 5_000, longestMs: 5 * 60_000 };

export class SingleCalls {
  readonly #options: SingleCallsOptions;
  /** On which an exchange was refused. */
  #connection: object | undefined;
  /** In a row on this connection, before the last one. Without end: the peer is certain to serve no exchange. */
  #earlierRefusals = 0;
  #retryAtMs = 0;
  #protocol: Protocol = "grpc";

  constructor(options: SingleCallsOptions) {
    this.#options = options;
  }

  /** Whether an exchange need not be tried. */
  get skipsExchange(): boolean {
    const { source, clock } = this.#options;
    return (
      this.#connection !== undefined &&
      this.#connection === source.connection &&
      clock.nowMs() < this.#retryAtMs
    );
  }

  /**
   * The peer has refused an exchange.
   * @param connection that of the exchange
   * @param status of its answer
   * @returns whether the calls in it have certainly not begun.
   */
  exchangeRefused(connection: object | undefined, status: number): boolean {
    const isCertain = !isTransient(status);
    const isFirst = this.#connection === undefined || this.#connection !== connection;
    if (isCertain) this.#earlierRefusals = Number.POSITIVE_INFINITY;
    else this.#earlierRefusals = isFirst ? 0 : this.#earlierRefusals + 1;
    this.#retryAtMs = this.#options.clock.nowMs() + fullBackoffMs(RETRY_EXCHANGE, this.#earlierRefusals);
    this.#connection = connection;
    // Servers of Connect know no such path; those of gRPC know no such type of content, or say that they are of gRPC.
    this.#protocol = status === 404 ? "connect" : "grpc";
    return isCertain;
  }

  /** @throws TransportError; ConnectError when the peer answered with an error. */
  async call(call: SingleCall): Promise<Uint8Array> {
    const first = this.#protocol;
    const answer = await this.#send(call, first);
    if (isSupported(answer, first)) return readAnswer(answer, first);
    const other = first === "grpc" ? "connect" : "grpc";
    const second = await this.#send(call, other);
    if (!isSupported(second, other)) throw unsupportedProtocol(second.status);
    this.#protocol = other;
    return readAnswer(second, other);
  }

  async #send(call: SingleCall, protocol: Protocol): Promise<StreamResponse> {
    const { source, maxResponseBytes } = this.#options;
    const { path, headers, body, timeoutMs } = call;
    const stream = await source.request("POST", path, { ...headers, ...HEADERS[protocol](timeoutMs) });
    const abandon = (): void => stream.close(NGHTTP2_CANCEL);
    call.onAbandoned = abandon;
    const answer = responseOn(source, stream, maxResponseBytes + FRAME_PREFIX_BYTES);
    // Not by `close`, which ends the request first: an empty one may be a whole message.
    if (call.isOver) stream.destroy();
    else {
      stream.cork();
      if (protocol === "grpc") {
        const prefix = Buffer.alloc(FRAME_PREFIX_BYTES);
        writeFramePrefix(prefix, body.length);
        stream.write(prefix);
      }
      stream.end(body);
      stream.uncork();
    }
    return await answer;
  }
}

/** `grpc-timeout` has room for eight digits. */
const MAX_GRPC_TIMEOUT_MS = 99_999_999;

const HEADERS: Readonly<Record<Protocol, (timeoutMs: number) => Record<string, string>>> = {
  grpc: (timeoutMs) => ({
    "content-type": "application/grpc+proto",
    te: "trailers",
    ...(timeoutMs > 0 && { "grpc-timeout": `${Math.min(timeoutMs, MAX_GRPC_TIMEOUT_MS)}m` }),
  }),
  connect: (timeoutMs) => ({
    "content-type": "application/proto",
    "connect-protocol-version": "1",
    ...(timeoutMs > 0 && { "connect-timeout-ms": String(timeoutMs) }),
  }),
};

/** A server that is overloaded or gone behind its proxy: the next call may fare better, and this one may have begun. */
function isTransient(status: number): boolean {
  return status === 408 || (status >= 500 && status !== 501 && status !== 505);
}

/** False: the server does not know the protocol, and has done nothing. */
function isSupported({ status, headers }: StreamResponse, protocol: Protocol): boolean {
  if (isTransient(status)) return true;
  const type = headers["content-type"] ?? "";
  if (protocol === "grpc") return status === 200 && /^application\/grpc($|[+;])/.test(type);
  return (
    /^application\/(proto|json)($|;)/.test(type) && (status === 200) === type.startsWith("application/proto")
  );
}

function unsupportedProtocol(status: number): ConnectError {
  const problem = `the peer answered HTTP ${status}: is its address that of a raft-node --listen, or of a gRPC server?`;
  return new ConnectError(problem, Code.Unknown);
}

function readAnswer(answer: StreamResponse, protocol: Protocol): Uint8Array {
  const { status, body, isWhole } = answer;
  if (!isWhole) throw new TransportError("killed", "the response was cut off");
  if (protocol === "grpc" && status === 200) return readGrpcAnswer(answer);
  if (status === 200) return body;
  const fallback = new ConnectError(`the peer answered HTTP ${status}`, codeFromHttpStatus(status));
  throw errorFromJsonBytes(body, undefined, fallback);
}

function readGrpcAnswer({ headers, trailers, body }: StreamResponse): Uint8Array {
  const grpcStatus = "grpc-status" in headers ? headers : trailers;
  if (grpcStatus["grpc-status"] === undefined)
    throw new TransportError("killed", "the response has no gRPC status");
  const error = errorOf(grpcStatus);
  if (error !== undefined) throw error;
  const [message] = new FrameReader(body.length).push(body);
  if (message === undefined || message.flags !== 0) {
    throw new TransportError("rejected", "the response is no gRPC message");
  }
  return message.body;
}

function errorOf(grpcStatus: IncomingHttpHeaders): ConnectError | undefined {
  const status = new Headers();
  for (const name of ["grpc-status", "grpc-message", "grpc-status-details-bin"]) {
    const value = grpcStatus[name];
    if (typeof value === "string") status.set(name, value);
  }
  try {
    return findTrailerError(status);
  } catch {
    // A message or details that the server has escaped in another way.
    const code = Number(grpcStatus["grpc-status"]);
    return new ConnectError(status.get("grpc-message") ?? "", code in Code ? code : Code.Unknown);
  }
}
