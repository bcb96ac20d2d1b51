// The same holder of leases on a database and on etcd. Each client has its own connections, as if it were a process.

import { connectDatabase, type RemoteDatabase } from "../../src/client.js";
import type { ProcessSettings } from "../bench-process.js";
import { PATIENT } from "../service/processes.js";
import type { Kind } from "../views/clients.js";
import { type machine, TTL_MS } from "./node.js";

export interface ClientSettings extends ProcessSettings {
  readonly kind: Kind;
  readonly endpoints: readonly string[];
}

export interface Client {
  /** Gets a lease with a row of this name, and keeps renewing it. */
  hold(name: string): Promise<unknown>;
  /** Counts the rows of all holders. */
  count(): Promise<number>;
  /** Stops renewing, and releases nothing. */
  close(): void;
}

/** The Go client of etcd sends the renewals that are due at this interval, so they share packets. */
const ETCD_SEND_INTERVAL_MS = 500;
const ETCD_PREFIX = "workers/";

/** Consecutive numbers use different nodes of etcd. The client of a database selects its node itself. */
export async function connect({ kind, endpoints }: ClientSettings, number: number): Promise<Client> {
  if (kind === "etcd") return etcdClient(endpoints[number % endpoints.length] ?? "");
  const db = openDatabase(endpoints);
  return {
    hold: async (name) => db.leases.workers.hold(name, await db.commands.join(name)),
    count: () => db.queries.count(),
    close: () => db.close(),
  };
}

export function openDatabase(endpoints: readonly string[]): RemoteDatabase<typeof machine> {
  return connectDatabase<typeof machine>({ endpoints, clusterId: "service", ...PATIENT });
}

/** The class `Lease` of etcd3 would open a stream for each lease, which costs etcd more. */
async function etcdClient(hosts: string): Promise<Client> {
  // The other processes of this bundle must not pay for loading gRPC.
  const { Etcd3 } = await import("etcd3");
  const etcd = new Etcd3({ hosts, grpcOptions: { "grpc.use_local_subchannel_pool": 1 } });
  const stream = await etcd.leaseClient.leaseKeepAlive();
  // The responses must be read. The count of the rows shows whether the renewals have worked.
  stream.on("data", () => {});
  const leases: { readonly id: string; dueMs: number }[] = [];
  const timer = setInterval(() => {
    const nowMs = performance.now();
    for (const lease of leases.filter(({ dueMs }) => dueMs <= nowMs)) {
      stream.write({ ID: lease.id });
      lease.dueMs += renewalIntervalMs();
    }
  }, ETCD_SEND_INTERVAL_MS);
  return {
    async hold(name) {
      const { ID: id } = await etcd.leaseClient.leaseGrant({ TTL: TTL_MS / 1_000 });
      await etcd
        .put(ETCD_PREFIX + name)
        .value(id)
        .lease(id);
      leases.push({ id, dueMs: performance.now() + renewalIntervalMs() });
    },
    count: () => etcd.getAll().prefix(ETCD_PREFIX).count(),
    close() {
      clearInterval(timer);
      stream.on("error", () => {}).cancel();
      etcd.close();
    },
  };
}

/** A quarter to a third of the TTL, as for the holders of a database. */
function renewalIntervalMs(): number {
  return TTL_MS / 4 + Math.random() * (TTL_MS / 3 - TTL_MS / 4);
}
