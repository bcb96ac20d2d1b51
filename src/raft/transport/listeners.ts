// The listeners of a node: those of `rpc`, with limits that fit Raft's messages, and with calls routed by group.

import * as http1 from "../../rpc/listeners/http1-server.js";
import * as http2 from "../../rpc/listeners/http2-server.js";
import type { ListenTarget } from "../../rpc/listeners/listen.js";
import * as listener from "../../rpc/listeners/listener.js";
import type { MemoryBudget } from "../../rpc/memory/memory-budget.js";
import type { Logger } from "../../util/logger.js";
import { plainOptions } from "../core/plain-options.js";
import { DEFAULT_LOGGER } from "../shared/default-logger.js";
import { type RoutesOfGroup, selectByGroup } from "./group-routing.js";
import { FORWARDED_USER_HEADER } from "./headers.js";
import { maxRequestBytes, type TransportLimits, transportLimits } from "./limits.js";

export const DEFAULT_SHUTDOWN_GRACE_MS = 2_000;

type Derived =
  "logger" | "shutdownGraceMs" | "limits" | "maxRequestBytes" | "selectRoutes" | "forwardedUserHeader";

interface NodeListenerOptions extends Pick<listener.ListenerOptions, "routes"> {
  /** Default: problems that need a person become process warnings. */
  readonly logger?: Logger | undefined;
  /** How long open calls may take to end after `close`. Default 2,000. */
  readonly shutdownGraceMs?: number | undefined;
  /** Serves calls that name a group in the header `raft-group`. Default: there are no groups. @hidden */
  readonly routesOfGroup?: RoutesOfGroup | undefined;
  /** Limits on connections, messages and snapshot transfers. */
  readonly limits?: Partial<TransportLimits> | undefined;
}

/** Options of `listenHttp1`. */
export interface Http1ServerOptions extends Omit<http1.Http1ServerOptions, Derived>, NodeListenerOptions {}

/** Options of `listenHttp2`. */
export interface Http2ServerOptions extends Omit<http2.Http2ServerOptions, Derived>, NodeListenerOptions {}

/**
 * Starts an HTTP/1.1 listener.
 * @throws ListenError if the address cannot be bound
 */
export async function listenHttp1(options: Http1ServerOptions): Promise<http1.Http1Listener> {
  return await http1.listenHttp1({ ...plainOptions(options), ...derived(options) });
}

/**
 * Starts an HTTP/2 listener.
 * @throws ListenError if the address cannot be bound
 */
export async function listenHttp2(options: Http2ServerOptions): Promise<http2.Http2Listener> {
  return await http2.listenHttp2({ ...plainOptions(options), ...derived(options) });
}

/** Creates the HTTP/1.1 side of a port that also speaks HTTP/2. */
export function http1OnSharedPort(
  options: Omit<Http1ServerOptions, keyof ListenTarget | "tls">,
): http1.SharedPortHttp1 {
  return http1.http1OnSharedPort({ ...options, ...derived(options) });
}

export function createMemoryBudget({
  limits: given,
  logger,
}: Pick<NodeListenerOptions, "limits"> & Pick<listener.ListenerOptions, "logger">): MemoryBudget {
  const limits = transportLimits(given);
  return listener.createMemoryBudget({ limits, maxRequestBytes: maxRequestBytes(limits), logger });
}

function derived({
  routes,
  routesOfGroup,
  limits: given,
  logger = DEFAULT_LOGGER,
  shutdownGraceMs = DEFAULT_SHUTDOWN_GRACE_MS,
}: NodeListenerOptions): Pick<listener.ListenerOptions, Derived> {
  const limits = transportLimits(given);
  return {
    logger,
    shutdownGraceMs,
    limits,
    maxRequestBytes: maxRequestBytes(limits),
    selectRoutes: selectByGroup(routes, routesOfGroup),
    forwardedUserHeader: FORWARDED_USER_HEADER,
  };
}
