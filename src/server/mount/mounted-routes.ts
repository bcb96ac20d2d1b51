// Serves a process's routes from an application's server. A stock adapter reads its list of handlers once, but groups come and
// go: each handler in that list authorizes the call, and then looks up the route of the group that the call names.

import { setMaxListeners } from "node:events";
import type { DescMethod, DescService } from "@bufbuild/protobuf";
import {
  Code,
  ConnectError,
  type ConnectRouter,
  createConnectRouter,
  type MethodImplSpec,
} from "@connectrpc/connect";
import {
  createMethodUrl,
  type UniversalHandler,
  type UniversalHandlerOptions,
  type UniversalServerRequest,
  type UniversalServerResponse,
  uResponseNotFound,
} from "@connectrpc/connect/protocol";
import { compressionBrotli, compressionGzip } from "@connectrpc/connect-node";
import { CallService } from "../../gen/raftnode/calls_pb.js";
import { NO_LEADER, toConnectError } from "../../protocol/connect-errors.js";
import { markAsNotStarted } from "../../protocol/retry-safety.js";
import { ShuttingDown } from "../../raft/routing/errors.js";
import type { RoutesOfGroup } from "../../raft/transport/group-routing.js";
import { unknownGroup } from "../../raft/transport/group-routing.js";
import { GROUP_HEADER, parseGroupId } from "../../raft/transport/headers.js";
import type { CallGuard } from "../../rpc/calls/call-guard.js";
import { eachRoute, type RouteOptions } from "../../rpc/calls/each-route.js";
import type { Routes } from "../../rpc/calls/routing.js";
import { type Connection, connectionKey } from "../../rpc/connection.js";
import { errorForConnect, fitGrpcErrors } from "../../rpc/protocols/grpc-status.js";
import { PROXY_BUFFERING_HEADER } from "../../rpc/wire/headers.js";
import { GROUP_ZERO, roleOf } from "../group-zero.js";
import { guardedCall, guardInterceptor } from "../security/guard-interceptor.js";
import type { TlsOptions } from "../security/tls.js";

export interface MountedRoutesOptions {
  /** The routes of the process, which serve calls that name no group or group 0. */
  readonly routes: Routes;
  /** The routes of an open group. It returns the same function for as long as the group stays open. */
  readonly routesOfGroup: RoutesOfGroup | undefined;
  readonly guard: CallGuard;
  readonly tls: TlsOptions | undefined;
  /** The largest request or response message of a route that has no limit of its own. */
  readonly maxBytes: number;
}

interface Route {
  readonly spec: MethodImplSpec;
  readonly options: RouteOptions;
  /** Created by the first call, because there may be thousands of groups. */
  handler?: UniversalHandler;
}

const COMPRESSION = { acceptCompression: [compressionGzip, compressionBrotli] };

export class MountedRoutes {
  readonly #options: MountedRoutesOptions;
  readonly #tables = new WeakMap<Routes, ReadonlyMap<string, Route>>();
  readonly #shutdown = new AbortController();

  constructor(options: MountedRoutesOptions) {
    this.#options = options;
    // Connect listens to the signal for every call in flight, so many listeners are not a leak.
    setMaxListeners(0, this.#shutdown.signal);
  }

  /** Adds a handler for each method of the process's routes, and of the services that its groups may have. */
  mount(router: ConnectRouter, services: readonly DescService[]): void {
    const own = [...this.#table(this.#options.routes).values()].map(({ spec }) => spec.method);
    const all = [...own, ...services.flatMap(({ methods }) => methods)];
    for (const method of new Map(all.map((each) => [pathOf(each), each])).values()) {
      router.handlers.push(handlerOf(method, (request) => this.#serve(method, request)));
    }
    // This status makes callers send their calls one by one, whatever the server does with unknown paths.
    router.handlers.push(handlerOf(CallService.method.exchange, async () => uResponseNotFound));
  }

  /** Ends the calls in flight, and refuses new ones: the server may outlive the node. */
  close(): void {
    this.#shutdown.abort(new ConnectError("this node is shutting down", Code.Unavailable));
  }

  async #serve(method: DescMethod, request: UniversalServerRequest): Promise<UniversalServerResponse> {
    let handler: UniversalHandler;
    try {
      if (this.#shutdown.signal.aborted) throw toConnectError(new ShuttingDown(), "write", NO_LEADER);
      const call = guardedCall({ ...request, method });
      checkServer(call.connection, this.#options.tls);
      // Connect reads and decodes a unary request before it runs interceptors.
      await this.#options.guard(call);
      handler = this.#handler(this.#route(pathOf(method), request.header.get(GROUP_HEADER)));
    } catch (error) {
      return refuse(method, request, error instanceof ConnectError ? markAsNotStarted(error, method) : error);
    }
    const response = await handler(request);
    const isStream = method.methodKind === "server_streaming" || method.methodKind === "bidi_streaming";
    if (isStream && response.header?.has(PROXY_BUFFERING_HEADER) === false)
      response.header.set(PROXY_BUFFERING_HEADER, "no");
    return response;
  }

  #route(path: string, group: string | null): Route {
    const id = group === null ? GROUP_ZERO : parseGroupId(group);
    if (id === undefined) {
      const problem = `the header ${GROUP_HEADER} must be a group's id in decimal, not ${JSON.stringify(group)}`;
      throw new ConnectError(problem, Code.InvalidArgument);
    }
    const { isDefault } = roleOf(id);
    const own = isDefault ? this.#table(this.#options.routes).get(path) : undefined;
    if (own !== undefined) return own;
    const routes = this.#options.routesOfGroup?.(id, path);
    if (routes === undefined && !isDefault) throw unknownGroup(id);
    const route = routes && this.#table(routes).get(path);
    if (route === undefined) throw new ConnectError(`group ${id} does not serve ${path}`, Code.Unimplemented);
    return route;
  }

  #table(routes: Routes): ReadonlyMap<string, Route> {
    const known = this.#tables.get(routes);
    if (known !== undefined) return known;
    const table = new Map<string, Route>();
    eachRoute(routes, (spec, options) => table.set(pathOf(spec.method), { spec, options }));
    this.#tables.set(routes, table);
    return table;
  }

  #handler(route: Route): UniversalHandler {
    const { guard, maxBytes } = this.#options;
    route.handler ??= connectHandler(route.spec, {
      readMaxBytes: maxBytes,
      writeMaxBytes: maxBytes,
      shutdownSignal: this.#shutdown.signal,
      ...route.options,
      interceptors: [fitGrpcErrors, guardInterceptor(guard), ...(route.options?.interceptors ?? [])],
    });
    return route.handler;
  }
}

/** Enforces the checks that the node's own listener would have made in the TLS handshake. @throws ConnectError */
function checkServer(connection: Connection, tls: TlsOptions | undefined): void {
  if (connection === connectionKey.defaultValue) {
    throw new ConnectError(
      "the caller's connection is unknown: pass `contextValues: raftContextValues` to the server's Connect adapter",
      Code.PermissionDenied,
    );
  }
  if (tls === undefined) return;
  if (!connection.isEncrypted) {
    throw new ConnectError(
      "this node has the option `tls`, so its server must use TLS",
      Code.PermissionDenied,
    );
  }
  if (tls.caFile === undefined || tls.optionalClientCertificates === true || connection.isCertified) return;
  throw new ConnectError(
    "a client certificate is required; the server must request it with `requestCert` and verify it with the cluster's `ca`",
    Code.Unauthenticated,
  );
}

/** Responds with the error in the protocol of the request, without reading its body. */
function refuse(
  method: DescMethod,
  request: UniversalServerRequest,
  thrown: unknown,
): Promise<UniversalServerResponse> {
  const error = errorForConnect(thrown, request.header);
  const body: AsyncIterable<Uint8Array> = {
    [Symbol.asyncIterator]: () => ({ next: () => Promise.reject(error), throw: () => Promise.reject(error) }),
  };
  return failingHandler(method, error)({ ...request, body });
}

/** Gives a function the properties by which an adapter registers it. */
function handlerOf(
  method: DescMethod,
  serve: (request: UniversalServerRequest) => Promise<UniversalServerResponse>,
): UniversalHandler {
  return Object.assign(serve, failingHandler(method, undefined));
}

function failingHandler(method: DescMethod, error: unknown): UniversalHandler {
  const impl = (): never => {
    throw error;
  };
  return connectHandler({ method: method as MethodImplSpec["method"], impl }, {});
}

function connectHandler(
  { method, impl }: Pick<MethodImplSpec, "method" | "impl">,
  options: Partial<UniversalHandlerOptions>,
): UniversalHandler {
  const [handler] = createConnectRouter({ ...COMPRESSION, ...options }).rpc(method, impl).handlers;
  if (handler === undefined) throw new TypeError(`Connect created no handler for ${method.name}`);
  return handler;
}

function pathOf(method: DescMethod): string {
  return createMethodUrl("/", method);
}
