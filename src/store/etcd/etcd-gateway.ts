// The paths of etcd's HTTP gateway, for curl and programs without gRPC.

import type { DescMethod } from "@bufbuild/protobuf";
import { Election } from "../../gen/etcd/election_pb.js";
import { Lock } from "../../gen/etcd/lock_pb.js";
import { Auth, Cluster, KV, Lease, Maintenance, Watch } from "../../gen/etcd/rpc_pb.js";
import type { NodeStatus } from "../../raft/runtime/status/status.js";
import type { ProbePages } from "../../server/http/operator-http.js";
import { type Page, readinessPage, textPage } from "../../server/services/monitoring/operator-pages.js";
import type { Readiness, ReadinessCheck } from "../../server/services/monitoring/readiness.js";
import type { HttpGateway } from "../../start/embed-options.js";
import { ETCD_API_VERSION, ETCD_STORAGE_VERSION } from "./etcd-maintenance.js";

/** etcd 3.4 and later serve both. */
const PREFIXES = ["/v3", "/v3beta"];

const METHODS: Readonly<Record<string, DescMethod>> = {
  "kv/range": KV.method.range,
  "kv/put": KV.method.put,
  "kv/deleterange": KV.method.deleteRange,
  "kv/txn": KV.method.txn,
  "kv/compaction": KV.method.compact,
  watch: Watch.method.watch,
  "lease/grant": Lease.method.leaseGrant,
  "lease/revoke": Lease.method.leaseRevoke,
  "lease/keepalive": Lease.method.leaseKeepAlive,
  "lease/timetolive": Lease.method.leaseTimeToLive,
  "lease/leases": Lease.method.leaseLeases,
  "kv/lease/revoke": Lease.method.leaseRevoke,
  "kv/lease/timetolive": Lease.method.leaseTimeToLive,
  "kv/lease/leases": Lease.method.leaseLeases,
  "cluster/member/add": Cluster.method.memberAdd,
  "cluster/member/remove": Cluster.method.memberRemove,
  "cluster/member/update": Cluster.method.memberUpdate,
  "cluster/member/list": Cluster.method.memberList,
  "cluster/member/promote": Cluster.method.memberPromote,
  "maintenance/alarm": Maintenance.method.alarm,
  "maintenance/status": Maintenance.method.status,
  "maintenance/defragment": Maintenance.method.defragment,
  "maintenance/hash": Maintenance.method.hash,
  "maintenance/hashkv": Maintenance.method.hashKV,
  "maintenance/snapshot": Maintenance.method.snapshot,
  "maintenance/transfer-leadership": Maintenance.method.moveLeader,
  "maintenance/downgrade": Maintenance.method.downgrade,
  "auth/enable": Auth.method.authEnable,
  "auth/disable": Auth.method.authDisable,
  "auth/status": Auth.method.authStatus,
  "auth/authenticate": Auth.method.authenticate,
  "auth/user/add": Auth.method.userAdd,
  "auth/user/get": Auth.method.userGet,
  "auth/user/list": Auth.method.userList,
  "auth/user/delete": Auth.method.userDelete,
  "auth/user/changepw": Auth.method.userChangePassword,
  "auth/user/grant": Auth.method.userGrantRole,
  "auth/user/revoke": Auth.method.userRevokeRole,
  "auth/role/add": Auth.method.roleAdd,
  "auth/role/get": Auth.method.roleGet,
  "auth/role/list": Auth.method.roleList,
  "auth/role/delete": Auth.method.roleDelete,
  "auth/role/grant": Auth.method.roleGrantPermission,
  "auth/role/revoke": Auth.method.roleRevokePermission,
  "lock/lock": Lock.method.lock,
  "lock/unlock": Lock.method.unlock,
  "election/campaign": Election.method.campaign,
  "election/proclaim": Election.method.proclaim,
  "election/leader": Election.method.leader,
  "election/observe": Election.method.observe,
  "election/resign": Election.method.resign,
};
/** The readiness checks that need a quorum. */
const LINEARIZABLE: readonly ReadinessCheck["name"][] = ["leader", "applied"];

const serializableRead: Check = async ({ alive }) => (alive ? undefined : "the node has failed: restart it");

const linearizableRead: Check = async (readiness) => {
  const { checks } = await readiness.check();
  return reasonOf(checks.filter(({ name }) => name === "running" || LINEARIZABLE.includes(name)));
};

const dataCorruption: Check = async ({ status }) =>
  isCorrupt(status) ? "alarm activated: CORRUPT" : undefined;

const nonLearner: Check = async ({ status }) =>
  status.role === "learner" ? "the node is a learner" : undefined;

/** etcd's probes, with the parameters that Kubernetes manifests and load balancers pass to them. */
const ETCD_PROBES: ProbePages = new Map([
  ["/version", async () => json(200, { etcdserver: ETCD_API_VERSION, etcdcluster: ETCD_STORAGE_VERSION })],
  ["/health", health],
  ["/readyz", readyz],
  ["/livez/serializable_read", pageOf(serializableRead)],
  ["/readyz/serializable_read", pageOf(serializableRead)],
  ["/readyz/linearizable_read", pageOf(linearizableRead)],
  ["/readyz/data_corruption", pageOf(dataCorruption)],
  ["/readyz/non_learner", pageOf(nonLearner)],
]);

export const ETCD_GATEWAY: HttpGateway = {
  paths: new Map(
    PREFIXES.flatMap((prefix) =>
      Object.entries(METHODS).map(([path, method]) => [`${prefix}/${path}`, method]),
    ),
  ),
  probes: ETCD_PROBES,
};

/** Resolves with the problem, or with undefined if there is none. */
type Check = (readiness: Readiness) => Promise<string | undefined>;

/** With `serializable=true` this is a liveness probe, so it ignores a missing quorum and a slow disk: a restart would not help. */
async function health(readiness: Readiness, query: URLSearchParams): Promise<Page> {
  const { status } = readiness;
  const excluded = query.getAll("exclude");
  const alarms = [...(status.space === "ok" ? [] : ["NOSPACE"]), ...(isCorrupt(status) ? ["CORRUPT"] : [])];
  const alarm = alarms.find((name) => !excluded.includes(name));
  if (alarm !== undefined) return json(503, { health: "false", reason: `ALARM ${alarm}` });
  const reason =
    query.get("serializable") === "true"
      ? await serializableRead(readiness)
      : reasonOf((await readiness.check()).checks.filter(({ name }) => !isExcluded(name, alarms)));
  return reason === undefined
    ? json(200, { health: "true", reason: "" })
    : json(503, { health: "false", reason });
}

/** A full disk cannot be written either. */
function isExcluded(name: ReadinessCheck["name"], alarms: readonly string[]): boolean {
  return alarms.includes("NOSPACE") && (name === "space" || name === "disk");
}

/** The node's own page, which also understands etcd's name for the checks that need a quorum. */
function readyz(readiness: Readiness, query: URLSearchParams): Promise<Page> {
  const translated = new URLSearchParams(query);
  if (query.getAll("exclude").includes("linearizable_read"))
    for (const name of LINEARIZABLE) translated.append("exclude", name);
  return readinessPage(readiness, translated);
}

function isCorrupt({ impairment }: NodeStatus): boolean {
  return impairment?.kind === "diverged";
}

function pageOf(check: Check): (readiness: Readiness) => Promise<Page> {
  return async (readiness) => {
    const problem = await check(readiness);
    return problem === undefined ? textPage(200, "ok") : textPage(503, problem);
  };
}

function reasonOf(checks: readonly ReadinessCheck[]): string | undefined {
  const failed = checks.filter(({ ok }) => !ok);
  return failed.length === 0 ? undefined : failed.map(({ name, detail }) => `${name}: ${detail}`).join("; ");
}

function json(status: number, body: Readonly<Record<string, string>>): Page {
  return { status, contentType: "application/json", body: JSON.stringify(body) };
}
