// The options and the shutdown that the HTTP/1.1 and HTTP/2 listeners share.

import { setMaxListeners } from "node:events";
import type { Server } from "node:net";
import type { SecureContextOptions, Server as TlsServer } from "node:tls";
import { Code, ConnectError } from "@connectrpc/connect";
import type { Logger } from "../../util/logger.js";
import type { CallGuard } from "../calls/call-guard.js";
import type { NodeHandler } from "../calls/node-handler.js";
import type { Pipeline } from "../calls/pipeline.js";
import { buildRouting, type Routes, type SelectRoutes } from "../calls/routing.js";
import { MAX_31_BITS, type RpcLimits } from "../limits.js";
import { MemoryBudget } from "../memory/memory-budget.js";
import type { GatewayPaths } from "../protocols/json-gateway.js";
import type { ListenAddress, ListenTarget } from "./listen.js";

/** Port 0 picks a free port, which `Listener.address` then has. */
export interface ListenerOptions extends ListenTarget {
  /** Registers the Connect services to serve. */
  readonly routes: Routes;
  /** See `RoutingOptions`. */
  readonly selectRoutes?: SelectRoutes | undefined;
  /** Authorizes every call. Default: all are accepted. @hidden */
  readonly guard?: CallGuard | undefined;
  /** The header from which `GuardInput.forwardedUser` is read. Default: none. */
  readonly forwardedUserHeader?: string | undefined;
  /** The paths of the JSON gateway. Default: none. @hidden */
  readonly gateway?: GatewayPaths | undefined;
  readonly allowsOrigin?: Pipeline["allowsOrigin"];
  /** Serves paths that have no route, such as probes. Default: 404. */
  readonly fallback?: NodeHandler | undefined;
  readonly logger: Logger;
  readonly limits: RpcLimits;
  /** The largest request message of a route that sets no limit of its own. */
  readonly maxRequestBytes: number;
  /** Lets several listeners share `maxCallMemoryBytes`. Default: this listener has the whole limit to itself. @hidden */
  readonly budget?: MemoryBudget | undefined;
  /** How long open calls may take to end after `close`. */
  readonly shutdownGraceMs: number;
}

/** A running server of either HTTP version. */
export interface Listener extends AsyncDisposable {
  readonly address: ListenAddress;
  /** Ends open calls with `Unavailable`, waits up to `shutdownGraceMs`, and then destroys the remaining connections. */
  close(): Promise<void>;
}

/** The parts that a listener needs to serve calls. */
export interface CallServices {
  readonly limits: RpcLimits;
  readonly pipeline: Pipeline;
  readonly budget: MemoryBudget;
  /** Ends the calls in flight. */
  readonly shutdown: AbortController;
}

export function callServices(options: Omit<ListenerOptions, keyof ListenTarget>): CallServices {
  const {
    routes,
    selectRoutes,
    guard,
    forwardedUserHeader,
    logger,
    gateway,
    fallback,
    allowsOrigin,
    limits,
    maxRequestBytes,
    budget = createMemoryBudget(options),
  } = options;
  const shutdown = new AbortController();
  // Every call in flight may listen to the signal, so many listeners are not a leak.
  setMaxListeners(0, shutdown.signal);
  const routing = buildRouting({
    routes,
    selectRoutes,
    guard,
    forwardedUserHeader,
    logger,
    shutdownSignal: shutdown.signal,
    maxBytes: maxRequestBytes,
    maxResponseBytes: limits.maxResponseBytes,
  });
  return { limits, pipeline: { routing, logger, gateway, fallback, allowsOrigin }, budget, shutdown };
}

export function createMemoryBudget({
  limits,
  maxRequestBytes,
  logger,
}: Pick<ListenerOptions, "limits" | "maxRequestBytes" | "logger">): MemoryBudget {
  // While the largest request is decoded, its pieces and its decoded form are both charged.
  return new MemoryBudget({
    maxBytes: limits.maxCallMemoryBytes,
    minShareBytes: 3 * maxRequestBytes,
    logger,
  });
}

/** See `Listener.close`. */
export async function closeServer(
  server: Server,
  {
    shutdown,
    graceMs,
    endIdle,
    destroyConnections,
  }: {
    readonly shutdown: AbortController;
    readonly graceMs: number;
    /** Closes the connections that have no call. */
    readonly endIdle: () => void;
    readonly destroyConnections: () => void;
  },
): Promise<void> {
  const closed = new Promise<void>((resolve) => server.close(() => resolve()));
  shutdown.abort(new ConnectError("this node is shutting down: use another one", Code.Unavailable));
  endIdle();
  const graceTimer = setTimeout(destroyConnections, Math.min(graceMs, MAX_31_BITS));
  await closed;
  clearTimeout(graceTimer);
}

/** @param server undefined if the listener was started without TLS */
export function reloadTlsOf(server: TlsServer | undefined): (renewed: SecureContextOptions) => void {
  return (renewed) => {
    if (server === undefined) {
      throw new TypeError("this listener was started without TLS: restart it with TLS");
    }
    server.setSecureContext(renewed);
  };
}
