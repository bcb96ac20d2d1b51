// The option `allowedOrigins`: which web pages may call which methods.

import { createMethodUrl } from "@connectrpc/connect/protocol";
import { DatabaseService } from "../../gen/raftnode/database_pb.js";
import { RaftMetricsService } from "../../gen/raftnode/metrics_pb.js";
import { invalid } from "../../raft/runtime/errors.js";
import type { OriginPolicy } from "../../rpc/calls/cors.js";
import { shown } from "../../util/shown.js";

/** A node without tokens trusts every local caller, so a page must not reach the built-in services or etcd's gateway. */
const BUILT_IN = /^\/(?:(?:raftnode|etcdserverpb|v3lockpb|v3electionpb|grpc)\.|v3(?:alpha|beta)?\/)/;
/** `clusterTransport` probes nodes with the first method. The others serve only what the application has listed. */
const FOR_PAGES: ReadonlySet<string> = new Set(
  [RaftMetricsService.method.leader, ...DatabaseService.methods].map((method) =>
    createMethodUrl("/", method),
  ),
);

/** @throws RaftNodeError `invalidArgument` */
export function originPolicy(origins: readonly string[] = []): OriginPolicy {
  if (!Array.isArray(origins) || !origins.every(isOrigin)) {
    throw invalid(
      `allowedOrigins must be a list of origins without paths or wildcards, as in ["https://app.example"], got ${shown(origins)}`,
    );
  }
  return (origin, path) => origins.includes(origin) && (FOR_PAGES.has(path) || !BUILT_IN.test(path));
}

function isOrigin(text: string): boolean {
  return URL.canParse(text) && new URL(text).origin === text && !text.includes("*");
}
