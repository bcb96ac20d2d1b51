// Which roles open which RPC and which page. What is not listed is for administrators.

import type { DescMethod } from "@bufbuild/protobuf";
import { Election } from "../../gen/etcd/election_pb.js";
import { Lock } from "../../gen/etcd/lock_pb.js";
import { Auth, Cluster, KV, Lease, Maintenance, Watch } from "../../gen/etcd/rpc_pb.js";
import { Health } from "../../gen/grpc/health/v1/health_pb.js";
import {
  AccessService,
  KvService,
  PlacementCenterService,
  RaftAdminService,
  RaftClientService,
  RaftHostService,
  RaftMetricsService,
} from "../../gen/service_pb.js";

/**
 * - `client`: reads and writes the store.
 * - `metrics`: sees what nodes count and know, changes nothing.
 * - `admin`: whatever clients and operators may do.
 * - `peer`: speaks as a node of the cluster.
 */
export const ACCESS_ROLES = ["client", "metrics", "admin", "peer"] as const;

export type AccessRole = (typeof ACCESS_ROLES)[number];

/** By the full name of a service, as in `raftnode.v1.KvService`. */
export type ServiceRoles = Readonly<Record<string, readonly AccessRole[]>>;

/** Every probe and every client asks whether a node is well; nothing is told but that. */
const ALL_ROLES: readonly AccessRole[] = ACCESS_ROLES;

/** Everything in the store. */
const STORE_ROLES: readonly AccessRole[] = ["client", "admin"];

const BY_SERVICE: ServiceRoles = {
  [KvService.typeName]: STORE_ROLES,
  [KV.typeName]: STORE_ROLES,
  [Watch.typeName]: STORE_ROLES,
  [Lease.typeName]: STORE_ROLES,
  [Lock.typeName]: STORE_ROLES,
  [Election.typeName]: STORE_ROLES,
  [RaftClientService.typeName]: ["client", "admin"],
  // Nodes ask each other before they change the membership.
  [RaftMetricsService.typeName]: ["metrics", "admin", "peer"],
  [RaftAdminService.typeName]: ["admin"],
  [RaftHostService.typeName]: ["admin"],
  [PlacementCenterService.typeName]: ["peer"],
  [Health.typeName]: ALL_ROLES,
  [AccessService.typeName]: ALL_ROLES,
  "grpc.reflection.v1.ServerReflection": ALL_ROLES,
  "grpc.reflection.v1alpha.ServerReflection": ALL_ROLES,
};

const BY_METHOD: ServiceRoles = {
  // Clients follow the leader, and learn where the members are.
  [methodName(RaftMetricsService.method.members)]: ALL_ROLES,
  [methodName(RaftMetricsService.method.leader)]: ALL_ROLES,
  [methodName(Cluster.method.memberList)]: ALL_ROLES,
  [methodName(RaftHostService.method.groups)]: ["metrics", "admin", "peer"],
  [methodName(RaftHostService.method.processes)]: ["metrics", "admin", "peer"],
  // Users may look at themselves.
  [methodName(Auth.method.userGet)]: ["client", "admin"],
  [methodName(Auth.method.roleGet)]: ["client", "admin"],
  [methodName(Auth.method.authStatus)]: ["client", "admin"],
  [methodName(Maintenance.method.status)]: ["client", "metrics", "admin"],
  [methodName(Maintenance.method.alarm)]: ["client", "metrics", "admin"],
  [methodName(PlacementCenterService.method.sendRaftConfChange)]: ["admin", "peer"],
};

/** The roles of which one is needed for the pages of operators; probes are open to all. */
export const PAGE_ROLES: readonly AccessRole[] = ["metrics", "admin"];

/** The roles of which one is needed. @param services those of the embedder's own services. */
export function rolesFor(method: DescMethod, services: ServiceRoles = {}): readonly AccessRole[] {
  const { typeName } = method.parent;
  return services[typeName] ?? BY_METHOD[methodName(method)] ?? BY_SERVICE[typeName] ?? ["admin"];
}

export function isOpenToAll(roles: readonly AccessRole[]): boolean {
  return ACCESS_ROLES.every((role) => roles.includes(role));
}

/** By these methods callers become known: callers have no token yet. */
export function needsNoAuthentication(method: DescMethod): boolean {
  return method === Auth.method.authenticate;
}

/** `raftnode.v1.KvService/Get` */
export function methodName(method: DescMethod): string {
  return `${method.parent.typeName}/${method.name}`;
}
