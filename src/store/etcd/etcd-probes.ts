// etcd's probes, with the parameters that Kubernetes manifests and load balancers pass to them.

import type { NodeStatus } from "../../raft/runtime/status/status.js";
import type { ProbePages } from "../../server/http/operator-http.js";
import { type Page, readinessPage, textPage } from "../../server/services/monitoring/operator-pages.js";
import type { Readiness, ReadinessCheck } from "../../server/services/monitoring/readiness.js";
import { ETCD_API_VERSION, ETCD_STORAGE_VERSION } from "./etcd-maintenance.js";

/** Resolves with the problem, or with undefined if there is none. */
type Check = (readiness: Readiness) => Promise<string | undefined>;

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

export const ETCD_PROBES: ProbePages = new Map([
  ["/version", async () => json(200, { etcdserver: ETCD_API_VERSION, etcdcluster: ETCD_STORAGE_VERSION })],
  ["/health", health],
  ["/readyz", readyz],
  ["/livez/serializable_read", pageOf(serializableRead)],
  ["/readyz/serializable_read", pageOf(serializableRead)],
  ["/readyz/linearizable_read", pageOf(linearizableRead)],
  ["/readyz/data_corruption", pageOf(dataCorruption)],
  ["/readyz/non_learner", pageOf(nonLearner)],
]);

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
