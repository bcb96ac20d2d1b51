// Passes the connection of a request from an application's server to the checks of peers and clients.

import type { IncomingMessage } from "node:http";
import type { Http2ServerRequest } from "node:http2";
import { type ContextValues, createContextValues } from "@connectrpc/connect";
import { connectionKey, connectionOf } from "../connection.js";

export type NodeRequest = IncomingMessage | Http2ServerRequest;

/** A request of Node.js, or of a framework such as Fastify that keeps it in `raw`. */
export type ServerRequest = NodeRequest | { readonly raw: NodeRequest };

const VISIBLE_ASCII = /^[!-~]+$/;

/**
 * The `contextValues` option for a server that serves this package's routes. It records the caller's address and certificate.
 * It also replaces an authority from which Connect cannot build a URL, such as a gRPC client's list of addresses.
 * To keep values of your own, write `(request) => raftContextValues(request, yourValues(request))`.
 */
export function raftContextValues(
  request: ServerRequest,
  values: ContextValues = createContextValues(),
): ContextValues {
  const raw = "raw" in request ? request.raw : request;
  mendAuthority(raw);
  const owner = "stream" in raw ? (raw.stream.session ?? raw.stream) : raw.socket;
  const connection = connectionOf(owner, () => raw.socket);
  return values.set(connectionKey, connection);
}

/**
 * Connect 2.1 builds the URL next, and throws out of the server's listener if that fails. It prefers the property `authority` to the
 * headers, which stay as they were sent, because the access rules read `Host`.
 */
function mendAuthority(request: NodeRequest): void {
  const authority = ("authority" in request ? request.authority : request.headers.host) ?? "";
  // In some versions of Node.js, `URL.canParse` disagrees with `new URL` about other characters.
  if (VISIBLE_ASCII.test(authority) && URL.canParse(`http://${authority}`)) return;
  Object.defineProperty(request, "authority", { value: "unknown.invalid", configurable: true });
}
