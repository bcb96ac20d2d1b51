// Passes the connection of a request from an application's server to the checks of peers and clients.

import type { IncomingMessage } from "node:http";
import type { Http2ServerRequest } from "node:http2";
import { type ContextValues, createContextValues } from "@connectrpc/connect";
import { connectionKey, connectionOf } from "../connection.js";

export type NodeRequest = IncomingMessage | Http2ServerRequest;

/** A request of Node.js, or of a framework such as Fastify that keeps it in `raw`. */
export type ServerRequest = NodeRequest | { readonly raw: NodeRequest };

/**
 * The `contextValues` option for a server that serves this package's routes. It records the caller's address and certificate.
 * To keep values of your own, write `(request) => raftContextValues(request, yourValues(request))`.
 */
export function raftContextValues(
  request: ServerRequest,
  values: ContextValues = createContextValues(),
): ContextValues {
  const raw = "raw" in request ? request.raw : request;
  const owner = "stream" in raw ? (raw.stream.session ?? raw.stream) : raw.socket;
  const connection = connectionOf(owner, () => raw.socket);
  return values.set(connectionKey, connection);
}
