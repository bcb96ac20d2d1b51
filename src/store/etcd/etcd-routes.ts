// Serves etcd's v3 API from the placement center's store, for etcd's clients and tools.

import type { DescService } from "@bufbuild/protobuf";
import type { ConnectRouter } from "@connectrpc/connect";
import { Election } from "../../gen/etcd/election_pb.js";
import { Lock } from "../../gen/etcd/lock_pb.js";
import { Auth, Cluster, KV, Lease, Maintenance, Watch } from "../../gen/etcd/rpc_pb.js";
import type { RouteOptions } from "../../rpc/calls/route-table.js";
import { etcdAuth } from "./etcd-auth.js";
import { etcdCluster } from "./etcd-cluster.js";
import { etcdKv } from "./etcd-kv.js";
import { etcdLease } from "./etcd-lease.js";
import { etcdElection, etcdLock } from "./etcd-lock.js";
import { etcdMaintenance } from "./etcd-maintenance.js";
import type { EtcdParts } from "./etcd-parts.js";
import { MAX_RANGE_RESPONSE_BYTES } from "./etcd-reads.js";
import { EtcdStore } from "./etcd-store.js";
import { etcdWatch } from "./etcd-watch.js";

export const ETCD_SERVICES: readonly DescService[] = [
  KV,
  Watch,
  Lease,
  Auth,
  Lock,
  Election,
  Cluster,
  Maintenance,
];

/** Mounts etcd's services on a Connect router. Unsupported methods respond with Unimplemented. */
export function etcdRoutes(parts: EtcdParts, options: RouteOptions = {}): (router: ConnectRouter) => void {
  const store = new EtcdStore(parts);
  // Each port has its own router, but the state and limits of these two services apply to the whole node.
  const auth = etcdAuth(parts);
  const maintenance = etcdMaintenance(parts, store);
  return (router) => {
    router.service(KV, etcdKv(parts, store), { ...options, writeMaxBytes: MAX_RANGE_RESPONSE_BYTES });
    router.service(Watch, etcdWatch(parts, store), options);
    router.service(Lease, etcdLease(parts), options);
    router.service(Auth, auth, options);
    router.service(Lock, etcdLock(parts, store), options);
    router.service(Election, etcdElection(parts, store), options);
    router.service(Cluster, etcdCluster(parts), options);
    router.service(Maintenance, maintenance, options);
  };
}
