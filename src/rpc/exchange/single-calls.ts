// Sends unary calls to a peer that serves no exchange, each on its own stream. Whether the peer speaks gRPC or Connect is detected
// once per connection.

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
  /** The size limit of one response. */
  readonly maxResponseBytes: number;
}

/** A call that its caller may cancel. */
export interface SingleCall extends OutgoingCall {
  readonly isOver: boolean;
  onAbandoned: (timedOut: boolean) => void;
}

type Protocol = "grpc" | "connect";

/**
 * When an exchange is tried again on the same connection: soon after a transient refusal, and eventually after any. A connection to a
 * proxy can outlive the peer behind it, which may serve exchanges after a restart.
 */
const RETRY_EXCHANGE: Backoff = { firstMs: 5_000, longestMs: 5 * 60_000 };

export class SingleCalls {
  readonly #options: SingleCallsOptions;
  /** The connection on which an exchange was refused. */
  #connection: object | undefined;
  /** The number of consecutive refusals before the last one. Infinite if the peer certainly serves no exchange. */
  #earlierRefusals = 0;
  #retryAtMs = 0;
  #protocol: Protocol = "grpc";

  constructor(options: SingleCallsOptions) {
    this.#options = options;
  }

  /** Whether calls should be sent singly without trying an exchange. */
  get skipsExchange(): boolean {
    const { source, clock } = this.#options;
    return (
      this.#connection !== undefined &&
      this.#connection === source.connection &&
      clock.nowMs() < this.#retryAtMs
    );
  }

  /**
   * Records that the peer has refused an exchange.
   * @param connection the connection of the exchange
   * @param status the HTTP status of the refusal
   * @returns whether the calls in it have certainly not started
   */
  exchangeRefused(connection: object | undefined, status: number): boolean {
    const isCertain = !isTransient(status);
    const isFirst = this.#connection === undefined || this.#connection !== connection;
    if (isCertain) this.#earlierRefusals = Number.POSITIVE_INFINITY;
    else this.#earlierRefusals = isFirst ? 0 : this.#earlierRefusals + 1;
    this.#retryAtMs = this.#options.clock.nowMs() + fullBackoffMs(RETRY_EXCHANGE, this.#earlierRefusals);
    this.#connection = connection;
    // A Connect server responds with 404. A gRPC server refuses the content type, or responds in gRPC.
    this.#protocol = status === 404 ? "connect" : "grpc";
    return isCertain;
  }

  /** @throws TransportError, or the ConnectError that the peer responded with */
  async call(call: SingleCall): Promise<Uint8Array> {
    const first = this.#protocol;
    const response = await this.#send(call, first);
    if (isSupported(response, first)) return readResponse(response, first);
    const other = first === "grpc" ? "connect" : "grpc";
    const second = await this.#send(call, other);
    if (!isSupported(second, other)) throw unsupportedProtocol(second.status);
    this.#protocol = other;
    return readResponse(second, other);
  }

  async #send(call: SingleCall, protocol: Protocol): Promise<StreamResponse> {
    const { source, maxResponseBytes } = this.#options;
    const { path, headers, body, timeoutMs } = call;
    const stream = await source.request("POST", path, { ...headers, ...HEADERS[protocol](timeoutMs) });
    const abandon = (): void => stream.close(NGHTTP2_CANCEL);
    call.onAbandoned = abandon;
    const response = responseOn(source, stream, maxResponseBytes + FRAME_PREFIX_BYTES);
    // `close` would end the request first, and an empty request is a valid message.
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
    return await response;
  }
}

/** `grpc-timeout` allows eight digits. */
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

/** Detects an overloaded server, or one that is down behind its proxy. This call may have started, and the next may succeed. */
function isTransient(status: number): boolean {
  return status === 408 || (status >= 500 && status !== 501 && status !== 505);
}

/** Returns false if the server does not know the protocol, and has therefore done nothing. */
function isSupported({ status, headers }: StreamResponse, protocol: Protocol): boolean {
  if (isTransient(status)) return true;
  const type = headers["content-type"] ?? "";
  if (protocol === "grpc") return status === 200 && /^application\/grpc($|[+;])/.test(type);
  return (
    /^application\/(proto|json)($|;)/.test(type) && (status === 200) === type.startsWith("application/proto")
  );
}

function unsupportedProtocol(status: number): ConnectError {
  const problem = `the peer responded with HTTP ${status}: is its address that of a raft-node --listen, or of a gRPC server?`;
  return new ConnectError(problem, Code.Unknown);
}

function readResponse(response: StreamResponse, protocol: Protocol): Uint8Array {
  const { status, body, isWhole } = response;
  if (!isWhole) throw new TransportError("killed", "the response was truncated");
  if (protocol === "grpc" && status === 200) return readGrpcResponse(response);
  if (status === 200) return body;
  const fallback = new ConnectError(`the peer responded with HTTP ${status}`, codeFromHttpStatus(status));
  throw errorFromJsonBytes(body, undefined, fallback);
}

function readGrpcResponse({ headers, trailers, body }: StreamResponse): Uint8Array {
  const grpcStatus = "grpc-status" in headers ? headers : trailers;
  if (grpcStatus["grpc-status"] === undefined)
    throw new TransportError("killed", "the response has no gRPC status");
  const error = errorOf(grpcStatus);
  if (error !== undefined) throw error;
  const [message] = new FrameReader(body.length).push(body);
  if (message === undefined || message.flags !== 0) {
    throw new TransportError("rejected", "the response is not a gRPC message");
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
    // The server has escaped the message or the details differently.
    const code = Number(grpcStatus["grpc-status"]);
    return new ConnectError(status.get("grpc-message") ?? "", code in Code ? code : Code.Unknown);
  }
}
