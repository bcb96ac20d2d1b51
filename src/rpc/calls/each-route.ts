// Lists what a `routes` function registers, so that its methods can be wrapped or mounted elsewhere.

import {
  type ConnectRouter,
  createMethodImplSpec,
  createServiceImplSpec,
  type MethodImplSpec,
} from "@connectrpc/connect";
import type { UniversalHandlerOptions } from "@connectrpc/connect/protocol";

export type RouteOptions = Partial<UniversalHandlerOptions> | undefined;

/** Calls `routes` with a router that passes each method to `add`, with the options of its registration. */
export function eachRoute(
  routes: (router: ConnectRouter) => void,
  add: (spec: MethodImplSpec, options: RouteOptions) => void,
  target?: Pick<ConnectRouter, "handlers">,
): void {
  const router: ConnectRouter = {
    get handlers() {
      return target?.handlers ?? [];
    },
    service: (service, implementation, options) => {
      const { methods } = createServiceImplSpec(service, implementation);
      for (const spec of Object.values<MethodImplSpec>(methods)) add(spec, options);
      return router;
    },
    rpc: (method, implementation, options) => {
      add(createMethodImplSpec(method, implementation), options);
      return router;
    },
  };
  routes(router);
}
