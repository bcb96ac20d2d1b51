// grpc.health.v1.Health of a process with many groups. Probes and gRPC's own health checks name no group, and get what /readyz reports.
// While the process is a member of group 0, they get its readiness instead, because calls without a group go there. Those calls still
// reach a replica that has left the group. So a watch, by which a channel picks its nodes, follows group 0 for as long as it is open.
//
// All watches are served here, because they outlive their groups. gRPC repeats a failed watch after pauses of up to two minutes.

import type { HandlerContext } from "@connectrpc/connect";
import { createMethodUrl } from "@connectrpc/connect/protocol";
import { Health, HealthCheckResponse_ServingStatus } from "../../../gen/grpc/health/v1/health_pb.js";
import { RaftHostService } from "../../../gen/raftnode/host_pb.js";
import { NO_LEADER, toConnectError } from "../../../protocol/connect-errors.js";
import type { GroupId } from "../../../raft/core/types.js";
import { ShuttingDown } from "../../../raft/routing/errors.js";
import type { StateMachine } from "../../../raft/runtime/ports/state-machine.js";
import { unknownGroup } from "../../../raft/transport/group-routing.js";
import { parseGroupId } from "../../../raft/transport/headers.js";
import type { GuardInput } from "../../../rpc/calls/call-guard.js";
import type { Routes } from "../../../rpc/calls/routing.js";
import { GROUP_HEADER } from "../../../rpc/wire/headers.js";
import { onAbortOf } from "../../../util/shared-signal.js";
import { maxHealthWatches } from "../../group/mount-services.js";
import { GROUP_ZERO } from "../../group-zero.js";
import { GROUP_SERVICES } from "../../mount/adapter-options.js";
import type { HostProcess } from "../../process/host-process.js";
import { StreamEnding } from "../../services/leader/stream-ending.js";
import {
  type HealthReport,
  type HealthService,
  healthService,
} from "../../services/monitoring/health-service.js";
import type { ReadinessReports } from "../../services/monitoring/readiness.js";
import type { HostedGroups } from "../groups/hosted-groups.js";

export const HEALTH_WATCH_PATH: string = createMethodUrl("/", Health.method.watch);

const BUILT_IN = [RaftHostService, ...GROUP_SERVICES].map(({ typeName }) => typeName);
const ABSENT: HealthReport = { status: HealthCheckResponse_ServingStatus.SERVICE_UNKNOWN };

/**
 * Returns the routes for calls that name no group or group 0, and for the watches of all groups.
 * @param closing ends the watches
 */
export function hostHealthRoutes(
  { clock, options }: HostProcess,
  readiness: ReadinessReports,
  groups: Pick<HostedGroups<StateMachine>, "find" | "findForCall">,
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
  const isInGroupZero = (): boolean => groups.find(GROUP_ZERO)?.open?.started.node.isMember === true;

  /** Returns undefined if the named group is not open here. */
  const find = (id: GroupId | undefined, reportsGroupZero: boolean): HealthService | undefined =>
    id === undefined && !reportsGroupZero ? own : groups.findForCall(id ?? GROUP_ZERO)?.health();
  const select = (context: HandlerContext): HealthService => {
    const service = find(groupOf(context), isInGroupZero());
    if (service === undefined) throw unknownGroup(GROUP_ZERO);
    return service;
  };

  async function* watch(
    id: GroupId | undefined,
    service: string,
    signal: AbortSignal,
  ): AsyncGenerator<HealthReport> {
    const current = (): HealthService | undefined => find(id, hasGroupZero(groups));
    let last: HealthReport | undefined;
    while (!signal.aborted) {
      const source = current();
      // The watches of absent groups share the timer and the limit of the process.
      for await (const report of (source ?? own).follow(service, signal, () => current() !== source)) {
        const next = source === undefined ? ABSENT : report;
        if (next.status !== last?.status) yield next;
        last = next;
      }
    }
  }

  return (router) =>
    router.service(Health, {
      check: (request, context) => select(context).check(request, context),
      list: (request, context) => select(context).list(request, context),
      watch: ({ service }, context) => stream(context, (signal) => watch(groupOf(context), service, signal)),
    });
}

/** gRPC avoids a node that refuses its health check, but uses one that has none. That check does not get the tokens of calls. */
export function isHiddenHealthWatch(
  { method, namesGroup }: GuardInput,
  groups: Pick<HostedGroups<StateMachine>, "find">,
): boolean {
  return method === Health.method.watch && namesGroup !== true && !hasGroupZero(groups);
}

function hasGroupZero(groups: Pick<HostedGroups<StateMachine>, "find">): boolean {
  return groups.find(GROUP_ZERO)?.open !== undefined;
}

/** Returns undefined if the call names no group. Routing has already refused an invalid id. */
function groupOf({ requestHeader }: HandlerContext): GroupId | undefined {
  return parseGroupId(requestHeader.get(GROUP_HEADER) ?? "");
}
