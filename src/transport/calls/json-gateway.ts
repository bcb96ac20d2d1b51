// Methods under paths of their own, for programs that know no more than HTTP/1.1 and JSON: one object in, one out, and streams
// as an object on each line, as grpc-gateway has them. Each call goes to the handler that serves the method everywhere else.

import {
  type DescMethod,
  type DescMethodStreaming,
  type DescMethodUnary,
  fromJsonString,
  type MessageShape,
  toJson,
} from "@bufbuild/protobuf";
import { Code, ConnectError, createContextValues, type Transport } from "@connectrpc/connect";
import type { UniversalClientFn, UniversalHandler } from "@connectrpc/connect/protocol";
import { createTransport } from "@connectrpc/connect/protocol-connect";
import { parseTimeout } from "@connectrpc/connect/protocol-grpc";
import type { Logger } from "../../node/ports.js";
import { messageOf } from "../../util/thrown.js";
import { MAX_31_BITS } from "../limits.js";
import type { RequestBufferLimit } from "../listeners/request-buffer-limit.js";
import { describeError } from "../transport-errors.js";
import { guardedCall } from "./call-guard.js";
import { type Connection, connectionKey } from "./connection.js";
import { quoteLargeNumbers } from "./json-numbers.js";
import type { NodeRequest, NodeResponse } from "./request-handler.js";
import type { Routing } from "./routing.js";

/** Which method a POST to a path calls. */
export type GatewayPaths = ReadonlyMap<string, DescMethod>;

export interface GatewayCallOptions {
  readonly method: DescMethod;
  readonly handler: UniversalHandler;
  readonly connection: Connection;
  readonly routing: Routing;
  readonly requestBuffers: RequestBufferLimit;
  readonly logger: Logger;
}

const HTTP_STATUS: Readonly<Record<Code, number>> = {
  [Code.Canceled]: 408,
  [Code.Unknown]: 500,
  [Code.InvalidArgument]: 400,
  [Code.DeadlineExceeded]: 504,
  [Code.NotFound]: 404,
  [Code.AlreadyExists]: 409,
  [Code.PermissionDenied]: 403,
  [Code.ResourceExhausted]: 429,
  [Code.FailedPrecondition]: 400,
  [Code.Aborted]: 409,
  [Code.OutOfRange]: 400,
  [Code.Unimplemented]: 501,
  [Code.Internal]: 500,
  [Code.Unavailable]: 503,
  [Code.DataLoss]: 500,
  [Code.Unauthenticated]: 401,
};

/** Answers in any case, and never rejects. */
export async function serveGatewayCall(
  request: NodeRequest,
  response: NodeResponse,
  options: GatewayCallOptions,
): Promise<void> {
  const ended = new AbortController();
  response.once("close", () => ended.abort(new ConnectError("the client ended the call", Code.Canceled)));
  try {
    if (request.method !== "POST") {
      response.setHeader("allow", "POST");
      respond(response, 405, { error: "only POST is served here" });
      return;
    }
    await answer(request, response, options, ended.signal);
  } catch (thrown) {
    if (ended.signal.aborted) return;
    if (!(thrown instanceof ConnectError)) {
      options.logger.warn({ path: request.url, error: describeError(thrown) }, "a call in JSON failed");
    }
    fail(response, ConnectError.from(thrown));
  }
}

async function answer(
  request: NodeRequest,
  response: NodeResponse,
  { method, handler, connection, routing, requestBuffers }: GatewayCallOptions,
  signal: AbortSignal,
): Promise<void> {
  const header = headersOf(request);
  const contextValues = createContextValues().set(connectionKey, connection);
  requireJsonFromWebPages(header);
  // Before anything of the request is read; the handler asks again.
  await routing.guard?.(guardedCall({ method, contextValues, header }));
  const { timeoutMs: givenMs, error } = parseTimeout(header.get("grpc-timeout"), Number.MAX_SAFE_INTEGER);
  if (error !== undefined) throw error;
  const timeoutMs = (givenMs ?? 0) > MAX_31_BITS ? undefined : givenMs;
  const messages = messagesOf(request, response, method, routing.maxBytes, requestBuffers);
  const transport = transportTo(handler, contextValues, routing.maxBytes);
  if (isUnary(method)) {
    const first = await messages.next();
    const input = first.done === true ? fromJsonString(method.input, "{}") : first.value;
    const { message } = await transport.unary(method, signal, timeoutMs, forwarded(header), input);
    respond(response, 200, jsonOf(method, message));
    return;
  }
  if (!isStreaming(method)) return;
  const { message: answers } = await transport.stream(method, signal, timeoutMs, forwarded(header), messages);
  for await (const message of answers) {
    if (!response.headersSent) response.writeHead(200, HEADERS);
    const line = `${JSON.stringify({ result: jsonOf(method, message) })}\n`;
    if (!writeLine(response, line)) await drained(response, signal);
  }
  if (!response.headersSent) response.writeHead(200, HEADERS);
  response.end();
}

/**
 * Any web page can have a browser on this machine send a form here, and would count as a caller of this machine. Before JSON,
 * the browser asks, and is not allowed. @throws ConnectError
 */
function requireJsonFromWebPages(header: Headers): void {
  const isJson = /^application\/json\s*(;|$)/i.test(header.get("content-type") ?? "");
  if (isJson || !header.has("origin")) return;
  throw new ConnectError("web pages must say that they send application/json", Code.PermissionDenied);
}

function isUnary(method: DescMethod): method is DescMethodUnary {
  return method.methodKind === "unary";
}

function isStreaming(method: DescMethod): method is DescMethodStreaming {
  return !isUnary(method);
}

const HEADERS = { "content-type": "application/json", "cache-control": "no-store" };

function jsonOf({ output }: DescMethod, message: MessageShape<DescMethod["output"]>) {
  return toJson(output, message, { useProtoFieldName: true });
}

/** The two kinds of responses declare this method differently. */
function writeLine(response: NodeResponse, line: string): boolean {
  return "stream" in response ? response.write(line) : response.write(line);
}

function drained(response: NodeResponse, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal.aborted) return resolve();
    const done = () => {
      response.off("drain", done);
      signal.removeEventListener("abort", done);
      resolve();
    };
    response.once("drain", done);
    signal.addEventListener("abort", done, { once: true });
  });
}

function respond(response: NodeResponse, status: number, body: unknown): void {
  const text = JSON.stringify(body);
  response.writeHead(status, { ...HEADERS, "content-length": Buffer.byteLength(text) });
  response.end(text);
}

function fail(response: NodeResponse, { code, rawMessage: message }: ConnectError): void {
  const status = HTTP_STATUS[code];
  if (!response.headersSent) {
    respond(response, status, { error: message, code, message });
    return;
  }
  // In the middle of a stream.
  const error = { grpc_code: code, http_code: status, message, http_status: Code[code] };
  writeLine(response, `${JSON.stringify({ error })}\n`);
  response.end();
}

function headersOf({ headers }: NodeRequest): Headers {
  const result = new Headers();
  for (const [name, value] of Object.entries(headers)) {
    const known = name === ":authority" ? "host" : name;
    if (value === undefined || known.startsWith(":")) continue;
    result.set(known, Array.isArray(value) ? value.join(", ") : value);
  }
  return result;
}

/** About the body as it came, or about the connection. And the handler's answer is read here, so it must not be compressed. */
const NOT_FORWARDED = [
  "content-type",
  "content-length",
  "content-encoding",
  "transfer-encoding",
  "te",
  "accept-encoding",
];

function forwarded(header: Headers): Headers {
  const result = new Headers(header);
  for (const name of NOT_FORWARDED) result.delete(name);
  return result;
}

/** Calls a handler of this process. */
function transportTo(
  handler: UniversalHandler,
  contextValues: ReturnType<typeof createContextValues>,
  maxBytes: number,
): Transport {
  const httpClient: UniversalClientFn = async ({ url, method, header, body, signal }) => {
    const response = await handler({
      ...{ httpVersion: "2.0", url, method, header, contextValues },
      body: body ?? nothing(),
      signal: signal ?? new AbortController().signal,
    });
    return {
      status: response.status,
      header: new Headers(response.header),
      body: response.body ?? nothing(),
      trailer: new Headers(response.trailer),
    };
  };
  return createTransport({
    ...{ httpClient, baseUrl: "http://gateway", useBinaryFormat: true, interceptors: [] },
    ...{ acceptCompression: [], sendCompression: null, compressMinBytes: maxBytes },
    ...{ readMaxBytes: maxBytes, writeMaxBytes: maxBytes },
  });
}

async function* nothing(): AsyncGenerator<Uint8Array> {}

async function* messagesOf(
  request: NodeRequest,
  response: NodeResponse,
  { input, methodKind }: DescMethod,
  maxBytes: number,
  requestBuffers: RequestBufferLimit,
): AsyncGenerator<MessageShape<DescMethod["input"]>> {
  const buffered = requestBuffers.begin(() => response.destroy());
  try {
    for await (const text of jsonObjects(request, maxBytes, (bytes) =>
      requestBuffers.hold(buffered, bytes),
    )) {
      // The generator may not be resumed, so that this function may never end.
      if (methodKind === "unary") requestBuffers.end(buffered);
      try {
        yield fromJsonString(input, quoteLargeNumbers(text), { ignoreUnknownFields: true });
      } catch (error) {
        const why = messageOf(error);
        throw new ConnectError(why, Code.InvalidArgument);
      }
    }
  } finally {
    requestBuffers.end(buffered);
  }
}

const OPEN = "{".charCodeAt(0);
const CLOSE = "}".charCodeAt(0);
const QUOTE = '"'.charCodeAt(0);
const ESCAPE = "\\".charCodeAt(0);
const IS_SPACE = /^\s*$/;

/**
 * Cuts bytes into the JSON objects that stand in them one after another, each as soon as it is complete.
 * @param held is told how many bytes wait
 * @throws ConnectError when one is too large, or something else stands there
 */
export async function* jsonObjects(
  body: AsyncIterable<Uint8Array>,
  maxBytes: number,
  held: (bytes: number) => void = () => {},
): AsyncGenerator<string> {
  let waiting: Buffer[] = [];
  let size = 0;
  let depth = 0;
  let isText = false;
  let isEscaped = false;
  for await (const piece of body) {
    let start = 0;
    for (let at = 0; at < piece.length; at += 1) {
      const byte = piece[at];
      if (isEscaped) isEscaped = false;
      else if (isText) {
        if (byte === QUOTE) isText = false;
        else if (byte === ESCAPE) isEscaped = true;
      } else if (byte === QUOTE) isText = true;
      else if (byte === OPEN) depth += 1;
      else if (byte === CLOSE) {
        depth -= 1;
        if (depth > 0) continue;
        requireWithin(maxBytes, size + at + 1 - start);
        const text = Buffer.concat([...waiting, piece.subarray(start, at + 1)]).toString("utf8");
        [waiting, size, depth, start] = [[], 0, 0, at + 1];
        yield text;
      }
    }
    waiting.push(Buffer.from(piece.subarray(start)));
    size += piece.length - start;
    held(size);
    requireWithin(maxBytes, size);
  }
  const rest = Buffer.concat(waiting).toString("utf8");
  if (!IS_SPACE.test(rest)) throw new ConnectError("the request is not a JSON object", Code.InvalidArgument);
}

function requireWithin(maxBytes: number, bytes: number): void {
  if (bytes > maxBytes)
    throw new ConnectError(`the request has more than ${maxBytes} bytes`, Code.ResourceExhausted);
}
