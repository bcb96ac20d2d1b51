// Opens the listeners of a process, which makes it reachable.

import { MAX_DELAY_MS } from "../../node/loop/system-clock.js";
import type { NodeHandler } from "../../rpc/adapters/pages.js";
import type { Routes, RoutesOfGroup } from "../../rpc/calls/routing.js";
import { maxRequestBytes, transportLimits } from "../../rpc/limits.js";
import { type Http1Listener, http1OnSharedPort, listenHttp1 } from "../../rpc/listeners/http1-server.js";
import { type Http2Listener, listenHttp2 } from "../../rpc/listeners/http2-server.js";
import { createMemoryBudget } from "../../rpc/listeners/listener.js";
import type { GatewayPaths } from "../../rpc/protocols/json-gateway.js";
import type { RunningProcess } from "../embedded-node.js";
import { type WebFiles, webFileHandler } from "../http/web-files.js";
import { adapterOptions, GROUP_SERVICES } from "../mount/adapter-options.js";
import { MountedRoutes } from "../mount/mounted-routes.js";
import { invalid, readAddress } from "../node-options.js";
import { serverTls, type TlsMaterial } from "../tls.js";
import { advertisedAddress } from "./addresses.js";
import type { HostProcess } from "./host-process.js";

const DEFAULT_SHUTDOWN_GRACE_MS = 2_000;

/** The routes and pages that the listeners serve. */
export interface ListenerServices {
  /** The routes for `listen`, which serves peers as well as clients. */
  readonly routes: Routes;
  readonly routesOfGroup?: RoutesOfGroup | undefined;
  readonly clientRoutes: Routes;
  readonly clientRoutesOfGroup?: RoutesOfGroup | undefined;
  /** Probes, metrics and the status page. */
  readonly pages: NodeHandler;
  /** Methods served as plain JSON under custom paths. */
  readonly gateway?: GatewayPaths | undefined;
  /** Static files for browsers, served only on `http`. */
  readonly files?: WebFiles | undefined;
}

export type HostListeners = Pick<
  RunningProcess,
  "address" | "httpAddress" | "clientsAddress" | "adapterOptions"
>;

/** @throws ListenError */
export async function openListeners(
  { options, logger, certificates, access, cleanup }: HostProcess,
  { routes, routesOfGroup, clientRoutes, clientRoutesOfGroup, pages, gateway, files }: ListenerServices,
): Promise<HostListeners> {
  const listeners: (Http1Listener | Http2Listener)[] = [];
  cleanup.add(async () => {
    await Promise.all(listeners.map((listener) => listener.close()));
  });
  const tlsOf = (material: TlsMaterial) => serverTls(material, options.tls?.optionalClientCertificates);
  const tls = certificates && tlsOf(certificates.current);
  const common = {
    logger,
    limits: options.transportLimits,
    budget: createMemoryBudget({ limits: options.transportLimits, logger }),
    guard: access.guard,
    shutdownGraceMs: shutdownGraceMs(options),
    fallback: pages,
  };
  const main =
    options.listen && (await listenHttp2({ ...options.listen, ...common, tls, routes, routesOfGroup }));
  if (main !== undefined) listeners.push(main);
  const forClients = {
    ...common,
    routes: clientRoutes,
    routesOfGroup: clientRoutesOfGroup,
    gateway,
  };
  const forBrowsers =
    files === undefined ? forClients : { ...forClients, fallback: webFileHandler(files, pages, logger) };
  const http = options.http && (await listenHttp1({ ...options.http, ...forBrowsers, tls }));
  if (http !== undefined) listeners.push(http);
  const clients =
    options.clients &&
    (await listenHttp2({ ...options.clients, ...forClients, tls, http1: http1OnSharedPort(forClients) }));
  if (clients !== undefined) listeners.push(clients);
  certificates?.onRenewed((material) => {
    for (const listener of listeners) listener.reloadTls(tlsOf(material));
  });
  const maxBytes = maxRequestBytes(transportLimits(options.transportLimits));
  const mounted = new MountedRoutes({
    routes,
    routesOfGroup,
    guard: access.guard,
    tls: options.tls,
    maxBytes,
  });
  cleanup.add(async () => mounted.close());
  return {
    address: main?.address ?? readAddress(advertisedAddress(options), "advertise", invalid),
    httpAddress: http?.address,
    clientsAddress: clients?.address,
    adapterOptions: ({ services = [] } = {}) =>
      adapterOptions(mounted, routesOfGroup === undefined ? [] : [...GROUP_SERVICES, ...services], pages),
  };
}

/** Returns how long calls in flight may take to finish at shutdown. */
export function shutdownGraceMs(options: { readonly shutdownGraceMs?: number | undefined }): number {
  return Math.min(options.shutdownGraceMs ?? DEFAULT_SHUTDOWN_GRACE_MS, MAX_DELAY_MS);
}
