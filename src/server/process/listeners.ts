// Opens the listeners of a process, which makes it reachable.

import { isIP } from "node:net";
import { invalid } from "../../raft/runtime/errors.js";
import type { RoutesOfGroup } from "../../raft/transport/group-routing.js";
import { maxRequestBytes, transportLimits } from "../../raft/transport/limits.js";
import {
  DEFAULT_SHUTDOWN_GRACE_MS,
  http1OnSharedPort,
  listenHttp1,
  listenHttp2,
} from "../../raft/transport/listeners.js";
import type { CallGuard } from "../../rpc/calls/call-guard.js";
import type { NodeHandler } from "../../rpc/calls/node-handler.js";
import type { Routes } from "../../rpc/calls/routing.js";
import { type HostAndPort, readAddress } from "../../rpc/dialing/address.js";
import type { Http1Listener } from "../../rpc/listeners/http1-server.js";
import type { Http2Listener } from "../../rpc/listeners/http2-server.js";
import type { GatewayPaths } from "../../rpc/protocols/json-gateway.js";
import type { Logger } from "../../util/logger.js";
import { MAX_DELAY_MS } from "../../util/system-clock.js";
import type { RunningProcess } from "../embedded-node.js";
import { probesOnly } from "../http/operator-http.js";
import { type WebFiles, webFileHandler } from "../http/web-files.js";
import { adapterOptions, GROUP_SERVICES } from "../mount/adapter-options.js";
import { MountedRoutes } from "../mount/mounted-routes.js";
import type { CallChecks } from "../security/access.js";
import { originPolicy } from "../security/allowed-origins.js";
import { peerTls } from "../security/node-certificates.js";
import { type Certificates, isLoopbackHost, type ServerTls } from "../security/tls.js";
import { advertisedAddress } from "./addresses.js";
import type { HostProcess } from "./host-process.js";

const LOCALHOST = /(^|\.)localhost(\.localdomain)?\.?$/i;

/** The routes and pages that the listeners serve. */
export interface ListenerServices {
  /** The routes for `listen`, which serves peers as well as clients. */
  readonly routes: Routes;
  readonly routesOfGroup?: RoutesOfGroup | undefined;
  readonly clientRoutes: Routes;
  readonly clientRoutesOfGroup?: RoutesOfGroup | undefined;
  /** Probes, metrics and the status page. */
  readonly pages: NodeHandler;
  /** The paths among `pages` that are probes, besides the built-in ones. */
  readonly otherProbes?: Iterable<string> | undefined;
  /** Methods served as plain JSON under custom paths. */
  readonly gateway?: GatewayPaths | undefined;
  /** Static files for browsers, served only on `http`. */
  readonly files?: WebFiles | undefined;
  readonly isHiddenWithoutToken?: CallChecks["isHiddenWithoutToken"];
}

export type HostListeners = Pick<
  RunningProcess,
  "address" | "httpAddress" | "clientsAddress" | "probesAddress" | "adapterOptions"
>;

/** @throws ListenError */
export async function openListeners(
  { options, logger, certificates, access, identity, callMemory, cleanup }: HostProcess,
  {
    routes,
    routesOfGroup,
    clientRoutes,
    clientRoutesOfGroup,
    pages,
    otherProbes,
    gateway,
    files,
    isHiddenWithoutToken,
  }: ListenerServices,
): Promise<HostListeners> {
  const listeners: (Http1Listener | Http2Listener)[] = [];
  cleanup.add(async () => {
    await Promise.all(listeners.map((listener) => listener.close()));
  });
  /** Opens a listener, which then follows the renewals of its certificates. */
  const open = async (
    option: "listen" | "http" | "clients" | "probes",
    set: Certificates | undefined,
    listen: (tls: ServerTls | undefined) => Promise<Http1Listener | Http2Listener>,
  ): Promise<HostAndPort> => {
    const listener = await listen(set?.serverTls);
    listeners.push(listener);
    set?.onRenewed(() => listener.reloadTls(set.serverTls));
    warnOfLoopback(logger, option, options[option] ?? listener.address, listener.address);
    return listener.address;
  };
  const checks: CallChecks = {
    requireCluster: (expected, method) => identity.require(expected, method),
    isHiddenWithoutToken,
  };
  const guard: CallGuard = (call, requestBytes) => access.guard(call, requestBytes, checks);
  const clientGuard: CallGuard = (call, requestBytes) => access.clientGuard(call, requestBytes, checks);
  const common = {
    logger,
    limits: options.transportLimits,
    budget: callMemory,
    guard,
    shutdownGraceMs: shutdownGraceMs(options),
    fallback: pages,
  };
  const { listen, http, clients, probes } = options;
  const address =
    listen &&
    (await open("listen", certificates?.peers, (tls) =>
      listenHttp2({ ...listen, ...common, tls, routes, routesOfGroup }),
    ));
  const forClients = {
    ...common,
    guard: clientGuard,
    allowsOrigin: originPolicy(options.allowedOrigins),
    routes: clientRoutes,
    routesOfGroup: clientRoutesOfGroup,
    gateway,
  };
  const forBrowsers =
    files === undefined ? forClients : { ...forClients, fallback: webFileHandler(files, pages, logger) };
  const httpAddress =
    http &&
    (await open("http", certificates?.clients, (tls) => listenHttp1({ ...http, ...forBrowsers, tls })));
  const clientsAddress =
    clients &&
    (await open("clients", certificates?.clients, (tls) =>
      listenHttp2({ ...clients, ...forClients, tls, http1: http1OnSharedPort(forClients) }),
    ));
  const forProbes = { ...common, routes: () => {}, fallback: probesOnly(pages, otherProbes) };
  const probesAddress =
    probes && (await open("probes", undefined, () => listenHttp1({ ...probes, ...forProbes })));
  const maxBytes = maxRequestBytes(transportLimits(options.transportLimits));
  const mounted = new MountedRoutes({
    routes,
    routesOfGroup,
    guard,
    tls: options.tls && peerTls(options.tls),
    maxBytes,
  });
  cleanup.add(async () => mounted.close());
  return {
    address: address ?? readAddress(advertisedAddress(options), "advertise", invalid),
    httpAddress,
    clientsAddress,
    probesAddress,
    adapterOptions: ({ services = [] } = {}) =>
      adapterOptions(mounted, routesOfGroup === undefined ? [] : [...GROUP_SERVICES, ...services], pages),
  };
}

/** Returns how long calls in flight may take to finish at shutdown. */
export function shutdownGraceMs(options: { readonly shutdownGraceMs?: number | undefined }): number {
  return Math.min(options.shutdownGraceMs ?? DEFAULT_SHUTDOWN_GRACE_MS, MAX_DELAY_MS);
}

/**
 * Warns of a name that was bound to the loopback, as Debian resolves a machine's own name. It is not refused, because clusters for
 * development use such aliases.
 * @param option the name of the option that sets this listener's address
 */
function warnOfLoopback(logger: Logger, option: string, { host }: HostAndPort, bound: HostAndPort): void {
  if (isIP(host) !== 0 || LOCALHOST.test(host) || !isLoopbackHost(bound.host)) return;
  logger.warn(
    { host, address: bound.host, needsAction: true },
    `${host} resolves to the loopback address ${bound.host} here, so other hosts cannot reach this node. If they must, set ${option} to ` +
      `an address of this host's network, or to 0.0.0.0:${bound.port}, or correct /etc/hosts`,
  );
}
