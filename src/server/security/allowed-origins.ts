// The option `allowedOrigins`: which web pages may call which methods.

import { createMethodUrl } from "@connectrpc/connect/protocol";
import { RaftMetricsService } from "../../gen/service_pb.js";
import { invalid } from "../../raft/runtime/errors.js";
import type { OriginPolicy } from "../../rpc/calls/cors.js";

/** A node without tokens trusts every local caller, so a page must not reach the built-in services or etcd's gateway. */
const BUILT_IN = /^\/(?:(?:raftnode|etcdserverpb|v3lockpb|v3electionpb|grpc)\.|v3(?:alpha|beta)?\/)/;
/** `clusterTransport` probes nodes with this method. */
const PROBE = createMethodUrl("/", RaftMetricsService.method.leader);

/** @throws RaftNodeError `invalidArgument` */
export function originPolicy(origins: readonly string[] = []): OriginPolicy {
  if (!Array.isArray(origins) || !origins.every(isOrigin)) {
    throw invalid(
      `allowedOrigins must be a list of origins without paths or wildcards, as in ["https://app.example"], got ${String(origins)}`,
    );
  }
  return (origin, path) => origins.includes(origin) && (path === PROBE || !BUILT_IN.test(path));
}

function isOrigin(text: string): boolean {
  return URL.canParse(text) && new URL(text).origin === text && !text.includes("*");
}
