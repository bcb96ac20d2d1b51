// The HTTP/2 listener for peers and for gRPC and Connect clients, with or without TLS. No input can crash the process, and closing
// takes a bounded time.

import type { SecureServerOptions } from "node:http2";
import { createServer, type Server, type Socket } from "node:net";
import { createServer as createTlsServer, type TLSSocket, type Server as TlsServer } from "node:tls";
import type { Logger } from "../../util/logger.js";
import { serveHttp2 } from "../adapters/http2-adapter.js";
import { ServerConnection } from "../http2/server-connection.js";
import type { ServerStream } from "../http2/server-stream.js";
import type { RpcLimits } from "../limits.js";
import type { MemoryBudget } from "../memory/memory-budget.js";
import { describeError } from "../transport-errors.js";
import { ConnectionLimiter } from "./connection-limiter.js";
import type { SharedPortHttp1 } from "./http1-server.js";
import { listenOn } from "./listen.js";
import { callServices, closeServer, type Listener, type ListenerOptions, reloadTlsOf } from "./listener.js";

/** Every HTTP/2 connection starts with these bytes, and no HTTP/1.1 request does. */
const PREFACE = Buffer.from("PRI ");

/** Options of `listenHttp2`. */
export interface Http2ServerOptions extends ListenerOptions {
  /** Serves connections that speak HTTP/1.1. Default: they are closed. @hidden */
  readonly http1?: SharedPortHttp1 | undefined;
  /** Makes the listener accept only TLS. `requestCert` and `rejectUnauthorized` enable mutual TLS. */
  readonly tls?: SecureServerOptions | undefined;
}

/** A running HTTP/2 server. */
export interface Http2Listener extends Listener {
  /** Uses the given certificates for new connections. */
  reloadTls(tls: SecureServerOptions): void;
}

/** The responses of one turn are written together, so Nagle's algorithm would only delay them. */
const SOCKET_OPTIONS = { noDelay: true, highWaterMark: 128 * 1_024 };

/**
 * Starts an HTTP/2 listener.
 * @throws ListenError if the address cannot be bound
 */
export async function listenHttp2(options: Http2ServerOptions): Promise<Http2Listener> {
  const { logger, http1 } = options;
  const { limits, pipeline, budget, shutdown } = callServices(options);
  const sessions = new Http2Sessions({
    limits,
    logger,
    budget,
    serve: (stream, socket) => serveHttp2(stream, socket, pipeline),
    ready: (socket) => connections.handshakeDone(socket),
  });
  const speakHttp1 =
    http1 &&
    ((socket: Socket): void => {
      connections.handshakeDone(socket);
      http1.accept(socket);
    });
  const { server, secureServer } = createServers(
    options.tls,
    (socket) => sessions.accept(socket),
    speakHttp1,
  );
  const connections = new ConnectionLimiter(server, { limits, logger });
  // A connection was refused because of the limit. The one that was idle longest is closed; its client can reconnect.
  server.on("drop", () => {
    http1?.closeIdleConnections();
    sessions.closeIdlest();
  });
  const sockets = new Set<Socket>();
  server.on("connection", (socket: Socket) => {
    sockets.add(socket);
    socket.once("close", () => sockets.delete(socket));
  });
  const address = await listenOn(server, options);
  server.on("error", (error) => logger.error({ error: describeError(error) }, "the HTTP/2 listener failed"));
  const closeHttp2 = () =>
    closeServer(server, {
      shutdown,
      graceMs: options.shutdownGraceMs,
      endIdle: () => sessions.close(),
      destroyConnections: () => {
        for (const socket of sockets) socket.destroy();
      },
    });
  const close = async (): Promise<void> => {
    await Promise.all([http1?.close(), closeHttp2()]);
  };
  return { address, reloadTls: reloadTlsOf(secureServer), close, [Symbol.asyncDispose]: close };
}

interface Http2SessionsOptions {
  readonly limits: RpcLimits;
  readonly logger: Logger;
  readonly budget: MemoryBudget;
  /** Must not throw. */
  readonly serve: (stream: ServerStream, socket: Socket) => void;
  /** Is called when the client has sent its HTTP/2 preface. */
  readonly ready: (socket: Socket) => void;
}

class Http2Sessions {
  /** Ordered by the time of the last request, oldest first. */
  readonly #open = new Set<ServerConnection>();
  /** The last entry of `#open`, which need not be moved. */
  #newest: ServerConnection | undefined;

  constructor(private readonly options: Http2SessionsOptions) {}

  accept(socket: Socket): void {
    const { limits, logger, budget, serve, ready } = this.options;
    const failed = (error: unknown): void =>
      logger.debug({ error: describeError(error) }, "an HTTP/2 connection failed");
    socket.on("error", failed);
    const session = new ServerConnection({
      socket,
      limits,
      budget,
      ready: () => ready(socket),
      serve: (stream) => {
        if (session !== this.#newest && this.#open.delete(session)) this.#open.add(session);
        this.#newest = session;
        serve(stream, socket);
      },
      failed,
    });
    this.#open.add(session);
    this.#newest = session;
    socket.once("close", () => {
      this.#open.delete(session);
      if (this.#newest === session) this.#newest = undefined;
    });
  }

  /** Closes the idle connection whose last request is the oldest. */
  closeIdlest(): void {
    for (const session of this.#open) {
      if (!session.closeIfIdle()) continue;
      this.#open.delete(session);
      return;
    }
  }

  close(): void {
    for (const session of this.#open) session.close();
  }
}

/** @param speakHttp1 if undefined, HTTP/1.1 connections are closed */
function createServers(
  tls: SecureServerOptions | undefined,
  speakHttp2: (socket: Socket) => void,
  speakHttp1: ((socket: Socket) => void) | undefined,
): { readonly server: Server; readonly secureServer: TlsServer | undefined } {
  if (tls === undefined) {
    const server = createServer(SOCKET_OPTIONS);
    server.on("connection", speakHttp2);
    if (speakHttp1 !== undefined) divideByProtocol(server, speakHttp1);
    return { server, secureServer: undefined };
  }
  const supported = speakHttp1 === undefined ? ["h2"] : ["h2", "http/1.1"];
  // Undefined refuses the connection.
  const ALPNCallback = ({ protocols }: { readonly protocols: readonly string[] }): string | undefined =>
    supported.find((name) => protocols.includes(name));
  const server = createTlsServer({ ...SOCKET_OPTIONS, ...tls, ALPNCallback });
  server.on("secureConnection", (socket: TLSSocket) => {
    socket.disableRenegotiation();
    // Node only emits an error when a client tries to renegotiate anyway.
    socket.on("error", () => socket.destroy());
    if (socket.alpnProtocol === "h2") speakHttp2(socket);
    else if (speakHttp1 === undefined) socket.destroy();
    else speakHttp1(socket);
  });
  return { server, secureServer: server };
}

/**
 * Serves HTTP/1.1 and HTTP/2 on one port without TLS. The first bytes of a connection identify its protocol.
 * @param server a server whose connection listeners speak HTTP/2
 */
export function divideByProtocol(server: Server, speakHttp1: (socket: Socket) => void): void {
  const speakHttp2 = server.listeners("connection");
  server.removeAllListeners("connection");
  const detectProtocol = (socket: Socket, held: Buffer): void => {
    const piece: Buffer | null = socket.read();
    const first = piece === null ? held : Buffer.concat([held, piece]);
    const known = Math.min(first.length, PREFACE.length);
    const isHttp2 = first.subarray(0, known).equals(PREFACE.subarray(0, known));
    if (isHttp2 && known < PREFACE.length) {
      // The bytes are kept here. After `unshift`, they would be read again at once, in an endless loop.
      socket.once("readable", () => detectProtocol(socket, first));
      return;
    }
    socket.unshift(first);
    if (!isHttp2) speakHttp1(socket);
    else for (const speak of speakHttp2) speak.call(server, socket);
  };
  server.on("connection", (socket: Socket) => {
    // There is no other listener yet, and an unhandled error event ends the process.
    socket.on("error", () => {});
    socket.once("readable", () => detectProtocol(socket, Buffer.alloc(0)));
  });
}
