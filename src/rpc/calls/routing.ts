// Finds the route of a call by its path and, in a process with many groups, by the group that its headers name.

import type { IncomingHttpHeaders } from "node:http";
import { Code, ConnectError, type ConnectRouter } from "@connectrpc/connect";
import type { GroupId } from "../../core/types.js";
import type { Logger } from "../../node/ports.js";
import { unknownGroup } from "../wire/call-error.js";
import type { CallGuard } from "./call-guard.js";
import { GROUP_HEADER, parseGroupId } from "./group-header.js";
import { type Route, type RouteTable, routeTable } from "./route-table.js";

/** Registers services on a Connect router. */
export type Routes = (router: ConnectRouter) => void;

/** Returns the routes of a group, or undefined if it is not open here. It must return the same function while they stay the same. */
export type RoutesOfGroup = (id: GroupId) => Routes | undefined;

/** The settings that apply to all routes of a listener. */
export interface CallSettings {
  readonly shutdownSignal: AbortSignal;
  /** The largest request message of a route that sets no limit of its own. */
  readonly maxBytes: number;
  /** The largest response message of such a route. Default: `maxBytes`, which always applies on an exchange. */
  readonly maxResponseBytes?: number | undefined;
  /** Authorizes every call. Default: all are accepted. */
  readonly guard?: CallGuard | undefined;
  readonly logger: Logger;
}

export interface RoutingOptions extends CallSettings {
  /** Serves calls that name no group, or group 0. */
  readonly routes: Routes;
  /** Serves other groups, and the paths of group 0 that `routes` lacks. Default: there are no groups. */
  readonly routesOfGroup?: RoutesOfGroup | undefined;
}

export interface Routing extends CallSettings {
  /** Returns undefined for an unknown path. @throws ConnectError if the headers name a group that is not open here */
  find(path: string, headers: IncomingHttpHeaders): Route | undefined;
}

export function buildRouting({ routes, routesOfGroup, ...settings }: RoutingOptions): Routing {
  const own = routeTable(routes);
  // A table is built on the first call, since there may be thousands of groups, and is collected with its group.
  const ofGroups = new WeakMap<Routes, RouteTable>();
  const find = (path: string, headers: IncomingHttpHeaders): Route | undefined => {
    const id = groupOf(headers);
    const route = id === 0n ? own.get(path) : undefined;
    if (route !== undefined) return route;
    const groupRoutes = routesOfGroup?.(id);
    if (groupRoutes === undefined) {
      if (id !== 0n) throw unknownGroup(id);
      return undefined;
    }
    let table = ofGroups.get(groupRoutes);
    if (table === undefined) {
      table = routeTable(groupRoutes);
      ofGroups.set(groupRoutes, table);
    }
    return table.get(path);
  };
  return { ...settings, find };
}

export function unknownMethod(path: string): ConnectError {
  return new ConnectError(`unknown method ${path.slice(0, 200)}`, Code.Unimplemented);
}

function groupOf({ [GROUP_HEADER]: header }: IncomingHttpHeaders): GroupId {
  if (header === undefined) return 0n;
  const id = typeof header === "string" ? parseGroupId(header) : undefined;
  if (id !== undefined) return id;
  const problem = `the header ${GROUP_HEADER} must be a group's id in decimal, not ${JSON.stringify(header.slice(0, 40))}`;
  throw new ConnectError(problem, Code.InvalidArgument);
}
