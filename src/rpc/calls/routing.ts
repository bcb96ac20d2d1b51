// Finds the route of a call by its path and its headers.

import type { IncomingHttpHeaders } from "node:http";
import { Code, ConnectError, type ConnectRouter } from "@connectrpc/connect";
import type { Logger } from "../../util/logger.js";
import type { CallGuard } from "./call-guard.js";
import { type Route, type RouteTable, routeTable } from "./route-table.js";

/** Registers services on a Connect router. */
export type Routes = (router: ConnectRouter) => void;

/**
 * Returns the routes in which the path of a call is looked up, in order. The same routes must be the same function.
 * @throws ConnectError to refuse the call
 */
export type SelectRoutes = (headers: IncomingHttpHeaders, path: string) => readonly Routes[];

/** The settings that apply to all routes of a listener. */
export interface CallSettings {
  readonly shutdownSignal: AbortSignal;
  /** The largest request message of a route that sets no limit of its own. */
  readonly maxBytes: number;
  /** The largest response message of such a route. Default: `maxBytes`, which always applies on an exchange. */
  readonly maxResponseBytes?: number | undefined;
  /** Authorizes every call. Default: all are accepted. */
  readonly guard?: CallGuard | undefined;
  /** The header from which `GuardInput.forwardedUser` is read. Default: none. */
  readonly forwardedUserHeader?: string | undefined;
  readonly logger: Logger;
}

export interface RoutingOptions extends CallSettings {
  readonly routes: Routes;
  /** Chooses the routes by the headers of each call. Default: always `routes`. */
  readonly selectRoutes?: SelectRoutes | undefined;
}

export interface Routing extends CallSettings {
  /** Returns undefined for an unknown path. @throws the errors of `selectRoutes` */
  find(path: string, headers: IncomingHttpHeaders): Route | undefined;
}

export function buildRouting({
  routes,
  selectRoutes = () => [routes],
  ...settings
}: RoutingOptions): Routing {
  // Other tables are built on their first call, since there may be thousands, and are collected with their routes.
  const tables = new WeakMap<Routes, RouteTable>([[routes, routeTable(routes)]]);
  const find = (path: string, headers: IncomingHttpHeaders): Route | undefined => {
    for (const selected of selectRoutes(headers, path)) {
      let table = tables.get(selected);
      if (table === undefined) {
        table = routeTable(selected);
        tables.set(selected, table);
      }
      const route = table.get(path);
      if (route !== undefined) return route;
    }
    return undefined;
  };
  return { ...settings, find };
}

export function unknownMethod(path: string): ConnectError {
  return new ConnectError(`unknown method ${path.slice(0, 200)}`, Code.Unimplemented);
}
