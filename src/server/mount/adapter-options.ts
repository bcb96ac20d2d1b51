// The options that an application passes to `connectNodeAdapter` or `fastifyConnectPlugin` to serve a node from its own server.

import type { DescService } from "@bufbuild/protobuf";
import type { ConnectRouter, ContextValues } from "@connectrpc/connect";
import type { ConnectNodeAdapterOptions } from "@connectrpc/connect-node";
import { Health } from "../../gen/grpc/health/v1/health_pb.js";
import { ServerReflection } from "../../gen/grpc/reflection/v1/reflection_pb.js";
import { ServerReflection as AlphaReflection } from "../../gen/grpc/reflection/v1alpha/reflection_pb.js";
import { AccessService } from "../../gen/raftnode/access_pb.js";
import { RaftAdminService } from "../../gen/raftnode/admin_pb.js";
import { RaftClientService } from "../../gen/raftnode/client_pb.js";
import { DatabaseService } from "../../gen/raftnode/database_pb.js";
import { RaftMetricsService } from "../../gen/raftnode/metrics_pb.js";
import { TableService } from "../../gen/raftnode/tables_pb.js";
import { PlacementCenterService } from "../../gen/service_pb.js";
import {
  type NodeRequest,
  raftContextValues,
  type ServerRequest,
} from "../../rpc/adapters/context-values.js";
import type { NodeResponse } from "../../rpc/calls/node-handler.js";
import type { MountedRoutes } from "./mounted-routes.js";

/** The options of `adapterOptions()`. */
export interface MountOptions {
  /**
   * The services that the groups of `startRaftHost` register in their `routes`. The server needs their paths at startup, when the
   * groups may not exist yet.
   */
  readonly services?: readonly DescService[] | undefined;
}

/** Options for `connectNodeAdapter` and `fastifyConnectPlugin`. */
export interface AdapterOptions {
  /** Registers the routes for peers, the built-in services and the services of the option `routes`. */
  readonly routes: (router: ConnectRouter) => void;
  /** The same function as `raftContextValues`. */
  readonly contextValues: (request: ServerRequest, values?: ContextValues) => ContextValues;
  /** Serves `/livez`, `/readyz`, `/status` and `/metrics`, and responds with 404 to other paths. */
  readonly fallback: NonNullable<ConnectNodeAdapterOptions["fallback"]>;
}

/** The built-in services that a group may have. */
export const GROUP_SERVICES: readonly DescService[] = [
  DatabaseService,
  PlacementCenterService,
  RaftAdminService,
  RaftClientService,
  RaftMetricsService,
  TableService,
  AccessService,
  Health,
  ServerReflection,
  AlphaReflection,
];

export function adapterOptions(
  mounted: MountedRoutes,
  services: readonly DescService[],
  pages: (request: NodeRequest, response: NodeResponse) => void,
): AdapterOptions {
  return {
    routes: (router) => mounted.mount(router, services),
    contextValues: raftContextValues,
    // connect-node passes Node's own response, but declares `write` differently.
    fallback: (request, response) => pages(request, response as NodeResponse),
  };
}
