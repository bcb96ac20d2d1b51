// Limits the number of a listener's connections, and the number and duration of their handshakes. Enables TCP keep-alive to detect
// clients that have vanished.

import type { Server, Socket } from "node:net";
import type { Logger } from "../../util/logger.js";
import type { RpcLimits } from "../limits.js";

export interface ConnectionLimiterOptions {
  readonly limits: Pick<
    RpcLimits,
    "handshakeTimeoutMs" | "maxPendingHandshakes" | "maxConnections" | "logIntervalMs"
  >;
  readonly logger: Logger;
}

/** Identifies a connection. Over TLS, the socket that speaks HTTP is not the object that was accepted. */
export type Caller = Pick<Socket, "remoteAddress" | "remotePort">;

/**
 * The idle time before TCP keep-alive probes. It is long because Node's settings close the connection after ten seconds without a
 * reply, and a live client can be offline for that long. On HTTP/2, PINGs come first and wait longer.
 */
const KEEP_ALIVE_DELAY_MS = 600_000;

export class ConnectionLimiter {
  readonly #options: ConnectionLimiterOptions;
  /** Oldest first. */
  readonly #pendingHandshakes = new Map<string, Socket>();

  constructor(server: Server, options: ConnectionLimiterOptions) {
    this.#options = options;
    server.maxConnections = options.limits.maxConnections;
    server.on("connection", (socket: Socket) => this.#connected(socket));
    let loggedAtMs = Number.NEGATIVE_INFINITY;
    server.on("drop", () => {
      if (performance.now() - loggedAtMs < options.limits.logIntervalMs) return;
      loggedAtMs = performance.now();
      options.logger.warn(
        { maxConnections: options.limits.maxConnections, needsAction: true },
        "connections are refused: the limit maxConnections is reached",
      );
    });
  }

  /** Records that the connection speaks the listener's protocol. */
  handshakeDone(caller: Caller): void {
    this.#pendingHandshakes.delete(nameOf(caller));
  }

  /** Destroys the connections that have not completed their handshake. */
  destroyPending(): void {
    for (const socket of this.#pendingHandshakes.values()) socket.destroy();
  }

  #connected(socket: Socket): void {
    socket.setKeepAlive(true, KEEP_ALIVE_DELAY_MS);
    const { handshakeTimeoutMs, maxPendingHandshakes } = this.#options.limits;
    const name = nameOf(socket);
    const onTimeout = (): void => {
      if (this.#pendingHandshakes.get(name) === socket) socket.destroy();
    };
    const timeout = setTimeout(onTimeout, handshakeTimeoutMs);
    socket.once("close", () => {
      clearTimeout(timeout);
      if (this.#pendingHandshakes.get(name) === socket) this.#pendingHandshakes.delete(name);
    });
    this.#pendingHandshakes.set(name, socket);
    if (this.#pendingHandshakes.size <= maxPendingHandshakes) return;
    for (const [oldest, pending] of this.#pendingHandshakes) {
      // Removed now, because the next connection may arrive before this one has closed.
      this.#pendingHandshakes.delete(oldest);
      pending.destroy();
      return;
    }
  }
}

function nameOf({ remoteAddress, remotePort }: Caller): string {
  return `${remoteAddress} ${remotePort}`;
}
