// The plain HTTP/1.1 listener: Connect JSON for curl, probes, metrics and the status page.

import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { createServer as createTlsServer, type ServerOptions } from "node:https";
import type { Socket } from "node:net";
import { http1Adapter } from "../adapters/http1-adapter.js";
import { MAX_31_BITS } from "../limits.js";
import { describeError } from "../transport-errors.js";
import { ConnectionLimiter } from "./connection-limiter.js";
import { type ListenTarget, listenOn } from "./listen.js";
import { callServices, closeServer, type Listener, type ListenerOptions, reloadTlsOf } from "./listener.js";

/** Options of `listenHttp1`. */
export interface Http1ServerOptions extends ListenerOptions {
  /**
   * Makes the listener accept only TLS. With `requestCert` and `rejectUnauthorized`, routes require a verified client
   * certificate. `fallback` does not, because probes have none.
   */
  readonly tls?: ServerOptions | undefined;
}

/** Serves connections that another listener has accepted. */
export interface SharedPortHttp1 {
  accept(socket: Socket): void;
  /** Closes the connections that are waiting for their next request. */
  closeIdleConnections(): void;
  close(): Promise<void>;
}

/** A running HTTP/1.1 server. */
export interface Http1Listener extends Listener {
  /** Uses the given certificates for new connections. */
  reloadTls(tls: ServerOptions): void;
}

// A client that sends its headers or body slowly must not hold a connection forever.
const HEADERS_TIMEOUT_MS = 10_000;
const REQUEST_TIMEOUT_MS = 120_000;

/**
 * Starts an HTTP/1.1 listener.
 * @throws ListenError if the address cannot be bound
 */
export async function listenHttp1(options: Http1ServerOptions): Promise<Http1Listener> {
  const { server, secureServer, close } = serve(options);
  const address = await listenOn(server, options);
  server.on("error", (error) =>
    options.logger.error({ error: describeError(error) }, "the HTTP/1.1 listener failed"),
  );
  return {
    address,
    reloadTls: reloadTlsOf(secureServer),
    close,
    [Symbol.asyncDispose]: close,
  };
}

/** Creates the HTTP/1.1 side of a port that also speaks HTTP/2. */
export function http1OnSharedPort(
  options: Omit<Http1ServerOptions, keyof ListenTarget | "tls">,
): SharedPortHttp1 {
  const { server, close } = serve(options);
  // Node starts to check for idle and slow connections on this event.
  server.emit("listening");
  return {
    accept: (socket) => void server.emit("connection", socket),
    closeIdleConnections: () => server.closeIdleConnections(),
    close,
  };
}

function serve(options: Omit<Http1ServerOptions, keyof ListenTarget>) {
  const { logger, tls } = options;
  const { limits, pipeline, budget, shutdown } = callServices(options);
  const routesNeedCertificate = tls?.requestCert === true && tls.rejectUnauthorized === true;
  const handler = http1Adapter({ ...pipeline, routesNeedCertificate }, budget);
  const settings = {
    headersTimeout: HEADERS_TIMEOUT_MS,
    requestTimeout: REQUEST_TIMEOUT_MS,
    // Node adds a second to it.
    keepAliveTimeout: Math.min(limits.idleConnectionMs, MAX_31_BITS - 1_000),
  };
  const secureServer =
    tls === undefined
      ? undefined
      : createTlsServer({ ...settings, ...tls, rejectUnauthorized: false }, handler);
  const server = secureServer ?? createServer(settings, handler);
  const connections = new ConnectionLimiter(server, { limits, logger });
  // A connection was refused because of the limit. Closing idle ones frees capacity.
  server.on("drop", () => server.closeIdleConnections());
  server.on("request", ({ socket }: IncomingMessage, response: ServerResponse) => {
    connections.handshakeDone(socket);
    response.once("close", () => {
      // Otherwise the client would keep the connection for a request that will not be served.
      if (shutdown.signal.aborted) server.closeIdleConnections();
    });
  });
  return {
    server,
    secureServer,
    close: () =>
      closeServer(server, {
        shutdown,
        graceMs: options.shutdownGraceMs,
        endIdle: () => server.closeIdleConnections(),
        destroyConnections: () => {
          server.closeAllConnections();
          // `closeAllConnections` misses connections that are still in their TLS handshake.
          connections.destroyPending();
        },
      }),
  };
}
