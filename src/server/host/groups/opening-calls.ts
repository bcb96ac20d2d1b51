// Tells which calls wait for a group that is being opened. Peers and tools expect `unknownGroup` instead.

import { createMethodUrl } from "@connectrpc/connect/protocol";
import { RaftMetricsService } from "../../../gen/raftnode/metrics_pb.js";

const PROBE_PATH = createMethodUrl("/", RaftMetricsService.method.leader);
/** Our own services, and those of gRPC for health and reflection. */
const BUILT_IN_PATH = /^\/(raftnode\.v1|etcdserverpb|grpc)\./;

/** The calls of an application's services wait, and so does the probe that a client sends before them. */
export function waitsForOpening(path: string | undefined): boolean {
  return path !== undefined && (path === PROBE_PATH || !BUILT_IN_PATH.test(path));
}
