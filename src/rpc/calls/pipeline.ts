// The entry of the call pipeline: finds the route and the protocol of an HTTP request, and starts the call or refuses it.

import type { DescMethod } from "@bufbuild/protobuf";
import { MethodOptions_IdempotencyLevel } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError } from "@connectrpc/connect";
import { createMethodUrl } from "@connectrpc/connect/protocol";
import type { Logger } from "../../util/logger.js";
import { HeaderList, type HttpStream } from "../http-stream.js";
import {
  CONNECT,
  CONNECT_JSON,
  CONNECT_STREAM,
  CONNECT_STREAM_JSON,
  connectGet,
} from "../protocols/connect.js";
import { GRPC, GRPC_JSON, GRPC_WEB, GRPC_WEB_JSON, refuseGrpc } from "../protocols/grpc.js";
import {
  GATEWAY,
  GATEWAY_SINGLE,
  type GatewayPaths,
  isFormFromWebPage,
  refuseOtherThanPost,
} from "../protocols/json-gateway.js";
import type { Protocol } from "../protocols/protocol.js";
import { describeError } from "../transport-errors.js";
import { NOT_STARTED_HEADER } from "../wire/headers.js";
import { type OriginPolicy, serveCors } from "./cors.js";
import { HttpResponder, takesRequestStream } from "./http-responder.js";
import type { NodeHandler } from "./node-handler.js";
import type { Route } from "./route-table.js";
import { type Routing, unknownMethod } from "./routing.js";

export interface Pipeline {
  readonly routing: Routing;
  readonly logger: Logger;
  /** The paths of the JSON gateway. Default: none. */
  readonly gateway?: GatewayPaths | undefined;
  /** Serves paths that have no route. Default: 404. */
  readonly fallback?: NodeHandler | undefined;
  /** Allows calls from pages of other origins. Default: none are allowed. */
  readonly allowsOrigin?: OriginPolicy | undefined;
  /** Refuses calls on connections without a verified client certificate. Default false. */
  readonly routesNeedCertificate?: boolean | undefined;
}

const METHOD_PATH = /^\/[\w.]{1,255}\/\w{1,255}$/;

const PROTOCOLS: ReadonlyMap<string, Protocol> = new Map([
  ["application/grpc", GRPC],
  ["application/grpc+proto", GRPC],
  ["application/grpc+json", GRPC_JSON],
  ["application/grpc-web", GRPC_WEB],
  ["application/grpc-web+proto", GRPC_WEB],
  ["application/grpc-web+json", GRPC_WEB_JSON],
  ["application/proto", CONNECT],
  ["application/json", CONNECT_JSON],
  ["application/connect+proto", CONNECT_STREAM],
  ["application/connect+json", CONNECT_STREAM_JSON],
]);

/** Serves a request if it is a call. Returns false, without reading or responding, if it is for a page. Never throws. */
export function serveCall(stream: HttpStream, pipeline: Pipeline): boolean {
  const { headers } = stream;
  const { routing, gateway, logger } = pipeline;
  try {
    if (isFromAllowedOrigin(stream, pipeline) && serveCors(stream)) return true;
    const path = pathOf(stream);
    const gatewayMethod = gateway?.get(path);
    const route = routing.find(
      gatewayMethod === undefined ? path : createMethodUrl("/", gatewayMethod),
      headers,
    );
    if (route === undefined) {
      // gRPC clients need a status. The Connect protocol specifies HTTP 404.
      if (isGrpc(stream)) throw unknownMethod(path);
      return false;
    }
    if (pipeline.routesNeedCertificate === true && !stream.connection.isCertified) {
      throw new ConnectError(
        "a client certificate signed by this node's CA is required",
        Code.PermissionDenied,
      );
    }
    if (gatewayMethod === undefined) startCall(stream, route, routing);
    else startGatewayCall(stream, route, routing);
  } catch (error) {
    if (error instanceof ConnectError) refuse(stream, pipeline, error);
    else {
      logger.warn({ path: headers[":path"], error: describeError(error) }, "a call could not be started");
      stream.abort();
    }
  }
  return true;
}

/** Only calls are allowed. A page such as `/metrics` may trust every local caller, so other origins must not read it. */
export function isFromAllowedOrigin(stream: HttpStream, { allowsOrigin, gateway }: Pipeline): boolean {
  const { origin, ":method": method } = stream.headers;
  if (origin === undefined) return false;
  const path = pathOf(stream);
  const isCall =
    (method !== "GET" && method !== "HEAD") || METHOD_PATH.test(path) || gateway?.has(path) === true;
  return isCall && allowsOrigin?.(origin, path) === true;
}

/** Sends an error in the protocol of the request. A request in no known protocol gets Connect's JSON. */
export function refuse(stream: HttpStream, { gateway }: Pipeline, error: ConnectError): void {
  if (METHOD_PATH.test(pathOf(stream))) error.metadata.set(NOT_STARTED_HEADER, pathOf(stream));
  const protocol = gateway?.has(pathOf(stream)) === true ? GATEWAY : protocolOf(stream);
  if (isGrpc(stream)) refuseGrpc(stream, protocol?.name === "grpc-web", error);
  else (protocol ?? CONNECT).respond(stream, {}, error);
}

function startCall(stream: HttpStream, route: Route, routing: Routing): void {
  const { headers, httpVersion } = stream;
  const { method } = route.spec;
  // The guard trusts a local caller only if it used a local name, so the name must be there.
  if (httpVersion === 1 && !URL.canParse(`http://${headers.host ?? ""}`)) {
    throw new ConnectError("the Host header must be a host name", Code.InvalidArgument);
  }
  const isGet = headers[":method"] === "GET" && allowsGet(method);
  const get = isGet ? connectGet(headers) : undefined;
  const protocol = isGet ? get?.protocol : protocolOf(stream);
  if (httpVersion === 1 && method.methodKind === "bidi_streaming") refuseWithStatus(stream, 505);
  else if (!isGet && headers[":method"] !== "POST") refuseWithStatus(stream, 405);
  else if (protocol === undefined || !carries(protocol, method)) refuseWithStatus(stream, 415);
  else new HttpResponder(stream, get?.headers ?? headers, protocol, route, routing).start();
}

/** Connect has different content types for unary and streaming methods. */
function carries({ name, streaming }: Protocol, { methodKind }: DescMethod): boolean {
  return name !== "connect" || (streaming === undefined) === (methodKind === "unary");
}

function startGatewayCall(stream: HttpStream, route: Route, routing: Routing): void {
  const { headers } = stream;
  if (headers[":method"] !== "POST") {
    refuseOtherThanPost(stream);
    return;
  }
  if (isFormFromWebPage(headers)) {
    throw new ConnectError("web pages must send the content type application/json", Code.PermissionDenied);
  }
  const protocol = takesRequestStream(route) ? GATEWAY : GATEWAY_SINGLE;
  // Browsers use the gateway over HTTP/2 as well, so the guard must see by which name they reached the node.
  const named = { ...headers, host: headers.host ?? headers[":authority"] };
  new HttpResponder(stream, named, protocol, route, routing).start();
}

function refuseWithStatus(stream: HttpStream, status: 405 | 415 | 505): void {
  // Without closing, an HTTP/1.1 client of a bidirectional stream would wait for its own request to end.
  stream.respond(new HeaderList(status === 505 ? [["connection", "close"]] : [], status), true);
}

function pathOf({ headers }: HttpStream): string {
  const path = headers[":path"] ?? "";
  const query = path.indexOf("?");
  return query === -1 ? path : path.slice(0, query);
}

function protocolOf({ headers }: HttpStream): Protocol | undefined {
  const type = headers["content-type"] ?? "";
  return PROTOCOLS.get(type) ?? PROTOCOLS.get(type.toLowerCase().replace(/(?<=json); ?charset=utf-?8$/, ""));
}

function isGrpc({ headers }: HttpStream): boolean {
  return /^application\/grpc/i.test(headers["content-type"] ?? "");
}

function allowsGet({ methodKind, idempotency }: DescMethod): boolean {
  return methodKind === "unary" && idempotency === MethodOptions_IdempotencyLevel.NO_SIDE_EFFECTS;
}
