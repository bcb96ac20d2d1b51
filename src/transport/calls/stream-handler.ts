// What becomes of a request on an HTTP/2 connection: an exchange, a unary call whose frames are read here, one that connect-es frames,
// or a request for pages.

import { constants } from "node:http2";
import type { Socket } from "node:net";
import type { ConnectError } from "@connectrpc/connect";
import { ExchangeStream, isExchange } from "../exchange/exchange-server.js";
import { encodeHeaders } from "../http2/header-encoder.js";
import type { ServerStream } from "../http2/server-stream.js";
import { describeError } from "../transport-errors.js";
import { type Connection, connectionOf } from "./connection.js";
import { errorResponse, isGrpc, unknownMethod } from "./error-response.js";
import { bridgeToHttp1 } from "./http1-bridge.js";
import type { NodeHandler } from "./request-handler.js";
import { RouteTable } from "./route-table.js";
import { serveUnaryStream, type UnaryStreamServices } from "./unary-stream.js";
import { serveUniversalStream } from "./universal-stream.js";

export interface StreamHandlerOptions extends UnaryStreamServices {
  /** Serves paths that no route has. */
  readonly otherwise: NodeHandler;
}

/** Never throws. */
export type StreamHandler = (stream: ServerStream, socket: Socket) => void;

export function streamHandler(options: StreamHandlerOptions): StreamHandler {
  const { routing, logger, otherwise } = options;
  const serveOther = bridgeToHttp1(otherwise);
  const serve = (stream: ServerStream, connection: Connection, socket: Socket): void => {
    if (isExchange(stream.headers)) {
      stream.receive(new ExchangeStream(stream, connection, options));
      return;
    }
    if (serveUnaryStream(stream, connection, options)) return;
    const path = (stream.headers[":path"] ?? "").split("?", 1)[0] ?? "";
    const table = routing.tableOf(path, stream.headers);
    const handler = table instanceof RouteTable ? table.handler(path) : undefined;
    if (!(table instanceof RouteTable)) refuse(stream, table);
    else if (handler !== undefined) serveUniversalStream(stream, connection, handler, options);
    else if (isGrpc(stream.headers["content-type"])) refuse(stream, unknownMethod(path));
    else serveOther(stream, connection, socket);
  };
  return (stream, socket) => {
    try {
      serve(
        stream,
        connectionOf(socket, () => socket),
        socket,
      );
    } catch (error) {
      logger.debug({ error: describeError(error) }, "refused a malformed request");
      stream.respond(
        encodeHeaders(constants.HTTP_STATUS_BAD_REQUEST, [["content-type", "text/plain; charset=utf-8"]]),
      );
      stream.end(Buffer.from("malformed request: is the Host header a host name?\n"));
    }
  };
}

function refuse(stream: ServerStream, error: ConnectError): void {
  const { status, headers, body } = errorResponse(error, stream.headers["content-type"]);
  // Where there is no body, both kinds of gRPC read their status here.
  stream.respond(encodeHeaders(status, Object.entries(headers)), body.length === 0);
  stream.end(body);
}
