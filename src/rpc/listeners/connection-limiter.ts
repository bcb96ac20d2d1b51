// Limits the connections of a listener: their number, how long each may take to complete its handshake and to show that it
// speaks the listener's protocol, and how many may be doing so at once. Has those found out whose clients vanished without a word.

import type { Server, Socket } from "node:net";
import type { Logger } from "../../node/ports.js";
import type { TransportLimits } from "../limits.js";

export interface ConnectionLimiterOptions {
  readonly limits: Pick<
    TransportLimits,
    "handshakeTimeoutMs" | "maxPendingHandshakes" | "maxConnections" | "logIntervalMs"
  >;
  readonly logger: Logger;
}

/** Over TLS the socket that speaks HTTP is another object than the one that was accepted; both have these. */
export type Caller = Pick<Socket, "remoteAddress" | "remotePort">;

/**
 * When the system asks whether the other side is still there. Seldom: as Node sets it up it gives up after ten seconds, and a client that
 * lives may be without a network for as long. On HTTP/2 PINGs come first, which are more patient.
 */
const KEEP_ALIVE_DELAY_MS = 600_000;

export class ConnectionLimiter {
  readonly #options: ConnectionLimiterOptions;
  /** In the order in which they came. */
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
        { maxConnections: options.limits.maxConnections },
        "connections are refused: the limit maxConnections is reached",
      );
    });
  }

  /** This connection speaks the protocol, and may stay. */
  handshakeDone(caller: Caller): void {
    this.#pendingHandshakes.delete(nameOf(caller));
  }

  /** Cuts those that have not shown their protocol yet. */
  destroyPending(): void {
    for (const socket of this.#pendingHandshakes.values()) socket.destroy();
  }

  #connected(socket: Socket): void {
    socket.setKeepAlive(true, KEEP_ALIVE_DELAY_MS);
    const { handshakeTimeoutMs, maxPendingHandshakes } = this.#options.limits;
    const name = nameOf(socket);
    const giveUp = (): void => {
      if (this.#pendingHandshakes.get(name) === socket) socket.destroy();
    };
    const timeout = setTimeout(giveUp, handshakeTimeoutMs);
    socket.once("close", () => {
      clearTimeout(timeout);
      if (this.#pendingHandshakes.get(name) === socket) this.#pendingHandshakes.delete(name);
    });
    this.#pendingHandshakes.set(name, socket);
    if (this.#pendingHandshakes.size <= maxPendingHandshakes) return;
    for (const [oldest, pending] of this.#pendingHandshakes) {
      // At once: the next one may come before this one has closed.
      this.#pendingHandshakes.delete(oldest);
      pending.destroy();
      return;
    }
  }
}

function nameOf({ remoteAddress, remotePort }: Caller): string {
  return `${remoteAddress} ${remotePort}`;
}
