// From Node's request to connect-es's handlers and back. As connect-node's own adapter, except that a request which
// cannot even be read (an HTTP/1.0 request without Host, a malformed Host) gets an answer instead of ending the
// process, and that failures go to our logger.

import type { IncomingMessage, ServerResponse } from "node:http";
import type { Http2ServerRequest, Http2ServerResponse } from "node:http2";
import { Code, ConnectError } from "@connectrpc/connect";
import {
  createMethodUrl,
  type UniversalHandler,
  type UniversalServerRequest,
  type UniversalServerResponse,
} from "@connectrpc/connect/protocol";
import { universalRequestFromNodeRequest, universalResponseToNodeResponse } from "@connectrpc/connect-node";
import type { Logger } from "../../node/ports.js";
import type { RequestBufferLimit } from "../listeners/request-buffer-limit.js";
import { describeError } from "../transport-errors.js";
import { withGrpcMessage } from "../wire/grpc-message.js";
import { type Connection, connectionOf, connectionValues } from "./connection.js";
import { errorResponse, isGrpc, unknownMethod } from "./error-response.js";
import { guardedRequest } from "./guarded-request.js";
import { type GatewayPaths, serveGatewayCall } from "./json-gateway.js";
import { RouteTable } from "./route-table.js";
import type { Routing } from "./routing.js";

export type NodeRequest = IncomingMessage | Http2ServerRequest;
export type NodeResponse = ServerResponse | Http2ServerResponse;
export type NodeHandler = (request: NodeRequest, response: NodeResponse) => void;

export interface RequestHandlerOptions {
  readonly routing: Routing;
  readonly logger: Logger;
  readonly requestBuffers: RequestBufferLimit;
  /** Paths on which routes are called with plain JSON. Default: none. */
  readonly gateway?: GatewayPaths | undefined;
  /** Serves paths that no route has. Default: 404. */
  readonly fallback?: NodeHandler | undefined;
  /** Refuse routes to connections without a certificate that was verified. Default false. */
  readonly routesNeedCertificate?: boolean | undefined;
}

export function requestHandler(options: RequestHandlerOptions): NodeHandler {
  const { logger, requestBuffers, gateway, fallback, routing, routesNeedCertificate = false } = options;
  return (request, response) => {
    try {
      const path = (request.url ?? "").split("?", 1)[0] ?? "";
      const method = gateway?.get(path);
      const called = method === undefined ? path : createMethodUrl("/", method);
      const table = routing.tableOf(called, request.headers);
      if (!(table instanceof RouteTable)) {
        refuse(request, response, table);
        return;
      }
      const handler = table.handler(called);
      if (handler !== undefined && routesNeedCertificate && !connectionOfRequest(request).isCertified) {
        answer(response, 403, "a certificate signed by this cluster's authority is needed");
      } else if (handler !== undefined && method !== undefined) {
        const connection = connectionOfRequest(request);
        void serveGatewayCall(request, response, {
          method,
          handler,
          connection,
          routing,
          requestBuffers,
          logger,
        });
      } else if (handler !== undefined) {
        // Throws on a malformed Host, here and not in a promise.
        const universalRequest = universalRequestFromNodeRequest(
          request,
          response,
          undefined,
          connectionValues(connectionOwner(request), () => request.socket),
        );
        serveUniversal(
          handler,
          guardedRequest(universalRequest, handler, options, () => response.destroy()),
          response,
          logger,
        );
      } else if (isGrpc(request.headers["content-type"])) {
        refuse(request, response, unknownMethod(path));
      } else if (fallback !== undefined) {
        fallback(request, response);
      } else {
        answer(response, 404, "no such path");
      }
    } catch (error) {
      logger.debug({ error: describeError(error) }, "refused a malformed request");
      answer(response, 400, "malformed request: is the Host header a host name?");
    }
  };
}

/** The connection of a request, for fallbacks that authorize by it. */
export function connectionOfRequest(request: NodeRequest): Connection {
  return connectionOf(connectionOwner(request), () => request.socket);
}

function connectionOwner(request: NodeRequest): object {
  return "stream" in request ? (request.stream.session ?? request.stream) : request.socket;
}

/** Lets connect-es answer. Never throws and never rejects. */
function serveUniversal(
  handler: UniversalHandler,
  request: UniversalServerRequest,
  response: NodeResponse,
  logger: Logger,
): void {
  handler(request)
    .then((universalResponse) =>
      universalResponseToNodeResponse(withGrpcMessage(releasedWith(response, universalResponse)), response),
    )
    .catch((error: unknown) => {
      if (ConnectError.from(error).code === Code.Aborted) return;
      logger.warn(
        { path: handler.requestPath, error: describeError(error) },
        "a response could not be written",
      );
      // Its client would wait for it.
      response.destroy();
    });
}

/**
 * The same answer, whose messages come to an end with the response. When a client leaves while it is slower than its handler,
 * connect-node waits for room that never comes, and would keep the handler for ever.
 */
function releasedWith(response: NodeResponse, answer: UniversalServerResponse): UniversalServerResponse {
  const messages = answer.body?.[Symbol.asyncIterator]();
  if (messages === undefined) return answer;
  response.once("close", () => void messages.return?.().catch(() => {}));
  return { ...answer, body: { [Symbol.asyncIterator]: () => messages } };
}

function refuse({ headers }: NodeRequest, response: NodeResponse, error: ConnectError): void {
  const { status, headers: own, body } = errorResponse(error, headers["content-type"]);
  response.writeHead(status, own);
  response.end(body);
}

function answer(response: NodeResponse, status: number, text: string): void {
  if (response.headersSent) return;
  try {
    response.writeHead(status, { "content-type": "text/plain; charset=utf-8" });
    response.end(`${text}\n`);
  } catch {
    // The connection is gone already: there is no one to answer.
  }
}
