// The methods that `routes` registered, by path.

import {
  type ConnectRouter,
  createConnectRouter,
  createMethodImplSpec,
  createServiceImplSpec,
  type MethodImplSpec,
} from "@connectrpc/connect";
import { createMethodUrl, type UniversalHandlerOptions } from "@connectrpc/connect/protocol";

/** The options of connect-es's router, and one of our own. */
export interface RouteOptions extends Partial<UniversalHandlerOptions> {
  /** Connections on which such a call is authorized use the peers' share of the memory budget. Default false. */
  readonly isPeerTraffic?: boolean;
}

export interface Route {
  readonly spec: MethodImplSpec;
  readonly options: RouteOptions;
}

export type RouteTable = ReadonlyMap<string, Route>;

export function routeTable(routes: (router: ConnectRouter) => void): RouteTable {
  const table = new Map<string, Route>();
  const add = (spec: MethodImplSpec, options: RouteOptions = {}): void => {
    table.set(createMethodUrl("/", spec.method), { spec, options });
  };
  const recorder: ConnectRouter = {
    get handlers() {
      const router = createConnectRouter();
      for (const { spec, options } of table.values()) router.rpc(spec.method, spec.impl, options);
      return router.handlers;
    },
    service: (service, implementation, options) => {
      const { methods } = createServiceImplSpec(service, implementation);
      for (const spec of Object.values(methods)) add(spec, options);
      return recorder;
    },
    rpc: (method, implementation, options) => {
      add(createMethodImplSpec(method, implementation), options);
      return recorder;
    },
  };
  routes(recorder);
  return table;
}
