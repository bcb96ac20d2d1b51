// Lists every protocol by which a call can reach a listener, for tests of behaviour that is common to all.

import { once } from "node:events";
import { type ClientRequest, request as sendRequest } from "node:http";
import { type ClientHttp2Session, constants } from "node:http2";
import { request as sendSecurely } from "node:https";
import type { Readable, Writable } from "node:stream";
import type { DescMethod } from "@bufbuild/protobuf";
import { createMethodUrl } from "@connectrpc/connect/protocol";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { EXCHANGE_PATH, encodeRequest } from "../../../src/rpc/exchange/exchange-codec.js";
import { framed } from "../../../src/rpc/wire/message-frames.js";
import type { Identity } from "../../raft/transport/support/certificates.js";

export interface Protocol {
  readonly http: "1.1" | "2";
  readonly path: string;
  readonly type: string;
  /** Returns an empty message, framed if the protocol requires it. A `timeoutMs` of 0 means no timeout. */
  readonly body: (timeoutMs: number) => Buffer;
  /** Whether the response is a stream of messages. */
  readonly isStream: boolean;
}

const { get, watch } = KvService.method;
const GET = createMethodUrl("/", get);
const WATCH = createMethodUrl("/", watch);
/** The JSON gateway paths to pass to a listener. */
export const GATEWAY: ReadonlyMap<string, DescMethod> = new Map<string, DescMethod>([
  ["/json/get", get],
  ["/json/watch", watch],
]);

const NOTHING = Buffer.alloc(0);
const JSON_BODY = Buffer.from("{}");

const plain = (path: string, type: string, body: Buffer) => ({
  path,
  type,
  isStream: path.toLowerCase().endsWith("watch"),
  body: () => body,
});

const ANYWHERE: Readonly<Record<string, Omit<Protocol, "http">>> = {
  Connect: plain(GET, "application/proto", NOTHING),
  "Connect in JSON": plain(GET, "application/json", JSON_BODY),
  "gRPC-Web": plain(GET, "application/grpc-web+proto", framed(NOTHING)),
  "a Connect stream": plain(WATCH, "application/connect+json", framed(JSON_BODY)),
  "a gRPC-Web stream": plain(WATCH, "application/grpc-web+proto", framed(NOTHING)),
  "the JSON gateway": plain("/json/get", "application/json", JSON_BODY),
  "a JSON gateway stream": plain("/json/watch", "application/json", JSON_BODY),
};

const ON_HTTP2_ALONE: typeof ANYWHERE = {
  gRPC: plain(GET, "application/grpc", framed(NOTHING)),
  "gRPC in JSON": plain(GET, "application/grpc+json", framed(JSON_BODY)),
  "a gRPC stream": plain(WATCH, "application/grpc+proto", framed(NOTHING)),
  "an exchange": {
    path: EXCHANGE_PATH,
    type: "application/connect+proto",
    isStream: false,
    body: (timeoutMs) =>
      Buffer.concat(encodeRequest([{ id: 1, path: GET, headers: {}, body: NOTHING, timeoutMs }], [])),
  },
};

export const PROTOCOLS: readonly (readonly [name: string, protocol: Protocol])[] = [
  ...Object.entries({ ...ANYWHERE, ...ON_HTTP2_ALONE }).map(
    ([name, protocol]) => [`${name} on HTTP/2`, { ...protocol, http: "2" }] as const,
  ),
  ...Object.entries(ANYWHERE).map(
    ([name, protocol]) => [`${name} on HTTP/1.1`, { ...protocol, http: "1.1" }] as const,
  ),
];

/** Returns the timeout header, unless the body carries the timeout. A `timeoutMs` of 0 means no timeout. */
export function timeoutHeaders({ path, type }: Protocol, timeoutMs: number): Record<string, string> {
  if (timeoutMs === 0 || path === EXCHANGE_PATH) return {};
  if (!type.includes("grpc") && !path.startsWith("/json/")) return { "connect-timeout-ms": `${timeoutMs}` };
  return { "grpc-timeout": timeoutMs < 1_000 ? `${timeoutMs}m` : `${timeoutMs / 1_000}S` };
}

/** A request in flight. */
export interface OpenCall {
  readonly request: Writable;
  /** Resolves when the listener has received what was sent so far. */
  readonly arrival: () => Promise<unknown>;
  /** Resolves with the response headers, leaving the body unread. Never settles if the call ends first. */
  readonly response: Promise<{ readonly status: number; readonly body: Readable }>;
  /** Resolves when the call closes for any reason. */
  readonly closed: Promise<void>;
  /** Cancels the call. */
  leave(): void;
}

type Headers = Readonly<Record<string, string>>;

const closing = (call: ClientRequest | Writable): Promise<void> =>
  new Promise((resolve) => call.once("close", () => resolve()));

export function openOnHttp2(
  session: ClientHttp2Session,
  { path, type }: Pick<Protocol, "path" | "type">,
  headers: Headers = {},
): OpenCall {
  const stream = session.request({
    ":method": "POST",
    ":path": path,
    "content-type": type,
    te: "trailers",
    ...headers,
  });
  stream.on("error", () => undefined);
  return {
    request: stream,
    arrival: () => new Promise((resolve) => session.ping(resolve)),
    response: new Promise((resolve) =>
      stream.once("response", ({ ":status": status = 0 }) => resolve({ status, body: stream })),
    ),
    closed: closing(stream),
    leave: () => stream.close(constants.NGHTTP2_CANCEL),
  };
}

/** Opens a call on a new connection. `tls` is the client's identity. */
export function openOnHttp1(
  port: number,
  { path, type }: Pick<Protocol, "path" | "type">,
  headers: Headers = {},
  tls?: Partial<Identity>,
): OpenCall {
  const options = {
    host: "127.0.0.1",
    port,
    path,
    method: "POST",
    agent: false,
    // The server responds to `expect` as soon as the request starts.
    headers: { "content-type": type, expect: "100-continue", ...headers },
  };
  const request = tls === undefined ? sendRequest(options) : sendSecurely({ ...options, ...tls });
  request.on("error", () => undefined);
  const started = once(request, "continue");
  return {
    request,
    arrival: () => started,
    response: new Promise((resolve) =>
      request.once("response", (response) => {
        response.on("error", () => undefined);
        resolve({ status: response.statusCode ?? 0, body: response });
      }),
    ),
    closed: closing(request),
    leave: () => void request.destroy(),
  };
}
