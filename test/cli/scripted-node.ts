// Runs commands against a node whose responses the test provides.

import { createRouterTransport, type ServiceImpl, type Transport } from "@connectrpc/connect";
import { Auth } from "../../src/gen/etcd/rpc_pb.js";
import { RaftAdminService } from "../../src/gen/raftnode/admin_pb.js";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import { inTime } from "../support/simulated-time.js";
import { callInMemory } from "./called-nodes.js";
import { runInProcess } from "./recorded-output.js";

export type Kv = Partial<ServiceImpl<typeof KvService>>;

/** The metrics with which a node says that it has one group. */
export const SINGLE_GROUP = { identity: { manyGroups: false } };

const MEMBERSHIP = {
  members: [
    { id: 1n, address: "h:1" },
    { id: 12n, address: "h:12", learner: true },
  ],
  index: 31n,
};

export function nodeWith(responses: Kv): Transport {
  return createRouterTransport((router) => {
    router.service(KvService, { exists: () => ({ exists: true }), ...responses });
    router.service(Auth, { authenticate: ({ name, password }) => ({ token: `${name}.${password.length}` }) });
    router.service(RaftMetricsService, {
      metrics: () => SINGLE_GROUP,
      members: () => ({ membership: MEMBERSHIP }),
    });
    router.service(RaftAdminService, {
      transferLeader: () => ({ leaderId: 3n }),
      promoteLearner: () => ({ membership: { ...MEMBERSHIP, joint: true } }),
    });
  });
}

export async function run(line: string, node: Transport, ...options: readonly string[]) {
  const asked = callInMemory(() => node);
  const words = line.match(/'[^']*'|\S+/g) ?? [];
  const args = words.map((word) => word.replaceAll("'", ""));
  const printed = await inTime(runInProcess(...args, "-e", "h:1", ...options));
  // Clients discover the members on their own.
  return { ...printed, asked: asked.filter(({ method }) => method !== "Members") };
}

export const ENTRY = {
  key: "k",
  value: Buffer.from("v"),
  createRevision: 11n,
  modRevision: 12n,
  version: 13n,
  leaseId: 14n,
};
