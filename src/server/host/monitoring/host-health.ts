// grpc.health.v1.Health of a process with many groups. Probes and gRPC's own health checks name no group, and get what /readyz reports.
// If the process has a group 0, they get its readiness instead, because calls without a group go there.

import type { HandlerContext } from "@connectrpc/connect";
import { Health } from "../../../gen/grpc/health/v1/health_pb.js";
import { RaftHostService } from "../../../gen/service_pb.js";
import { NO_LEADER, toConnectError } from "../../../protocol/connect-errors.js";
import { ShuttingDown } from "../../../raft/routing/errors.js";
import { unknownGroup } from "../../../raft/transport/group-routing.js";
import { GROUP_HEADER } from "../../../raft/transport/headers.js";
import type { Routes } from "../../../rpc/calls/routing.js";
import { onAbortOf } from "../../../util/shared-signal.js";
import { maxHealthWatches } from "../../group/mount-services.js";
import { GROUP_SERVICES } from "../../mount/adapter-options.js";
import type { HostProcess } from "../../process/host-process.js";
import { StreamEnding } from "../../services/leader/stream-ending.js";
import { type HealthService, healthService } from "../../services/monitoring/health-service.js";
import type { ReadinessReports } from "../../services/monitoring/readiness.js";

const BUILT_IN = [RaftHostService, ...GROUP_SERVICES].map(({ typeName }) => typeName);

/**
 * @param ofGroupZero returns the service of group 0 if that is open. Calls that name it are routed like those that name no group.
 * @param closing ends the watches
 */
export function hostHealthRoutes(
  { clock, options }: HostProcess,
  readiness: ReadinessReports,
  ofGroupZero: () => HealthService | undefined,
  closing: AbortSignal,
): Routes {
  async function* stream<T>(
    context: HandlerContext,
    run: (signal: AbortSignal) => AsyncIterable<T>,
  ): AsyncGenerator<T> {
    const ending = new StreamEnding(context, clock);
    const unlink = onAbortOf(closing, () => ending.end());
    // A cancelled stream may be suspended at a `yield`, and never reach `finally`.
    ending.onEnd(unlink);
    try {
      if (!closing.aborted) yield* run(ending.createSignal());
    } finally {
      unlink();
      ending.close();
    }
    throw toConnectError(closing.aborted ? new ShuttingDown() : ending.error(), "read", NO_LEADER);
  }
  const maxWatches = maxHealthWatches(options);
  const own = healthService({ readiness, calls: { stream }, clock, services: () => BUILT_IN, maxWatches });
  const select = ({ requestHeader }: HandlerContext): HealthService => {
    const service = ofGroupZero() ?? (requestHeader.has(GROUP_HEADER) ? undefined : own);
    if (service === undefined) throw unknownGroup(0n);
    return service;
  };
  return (router) =>
    router.service(Health, {
      check: (request, context) => select(context).check(request, context),
      list: (request, context) => select(context).list(request, context),
      watch: (request, context) => select(context).watch(request, context),
    });
}
