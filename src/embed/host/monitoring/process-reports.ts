// Builds the report of this process, and collects the reports of the other processes that it knows.

import { create } from "@bufbuild/protobuf";
import { type Client, createClient, type HandlerContext } from "@connectrpc/connect";
import { type NodeId, sortedIds } from "../../../core/types.js";
import {
  type MetricsResponse,
  MetricsResponseSchema,
  type ProcessReport,
  ProcessReportSchema,
  RaftHostService,
} from "../../../gen/service_pb.js";
import { clockAheadMs, type QueryOptions, queryOptions, queryPeer } from "../../../services/query-peer.js";
import { usageOf } from "../../node-usage.js";
import { advertisedAddress } from "../addresses.js";
import type { HostProcess } from "../host-process.js";
import type { GroupView } from "../raft-host.js";
import { countGroups } from "./host-metrics.js";

/** Returns the metrics that apply to the whole process. */
export function processMetrics(host: HostProcess): MetricsResponse {
  const { options, version, incarnation, logs, certificates, network } = host;
  const { id, clusterId } = options;
  const log = logs.stats();
  return create(MetricsResponseSchema, {
    id,
    clusterId,
    version,
    incarnation,
    nowMs: BigInt(Date.now()),
    outOfSpace: log.space !== "ok",
    usage: usageOf({ log, certificates: certificates?.expiry }),
    duplicateNodes: [...network.duplicates.members],
  });
}

/** @param memberAddress this process's address in its groups' memberships */
export function ownReport(
  host: HostProcess,
  groups: readonly GroupView[],
  memberAddress: string | undefined,
): ProcessReport {
  return create(ProcessReportSchema, {
    id: host.options.id,
    // The command line dials this address. One derived from `listen` may be a name that only this machine can resolve.
    address: host.options.advertise ?? memberAddress ?? advertisedAddress(host.options),
    metrics: processMetrics(host),
    groups: countGroups(groups),
  });
}

/** Returns a report for every other process that is a member of a group open here. Never throws. */
export function reportsOfOthers(host: HostProcess, context: HandlerContext): Promise<ProcessReport[]> {
  return queryPeers(host, context, async (client, options, { id, address }) => {
    const queriedAtMs = Date.now();
    const asked = await queryPeer(address, options, () => client.processes({ onlyAsked: true }, options));
    if ("problem" in asked) return create(ProcessReportSchema, { id, address, ...asked });
    const [report] = asked.answer.processes;
    if (report?.id !== id) {
      const problem = `process ${report?.id} responds at ${address}`;
      return create(ProcessReportSchema, { id, address, problem });
    }
    return Object.assign(report, {
      address,
      clockAheadMs: clockAheadMs(report.metrics?.nowMs ?? 0n, queriedAtMs),
    });
  });
}

/** Calls all other processes concurrently on behalf of a caller. */
export function queryPeers<T>(
  { options, network, dialer }: HostProcess,
  context: HandlerContext,
  ask: (
    client: Client<typeof RaftHostService>,
    options: QueryOptions,
    process: { readonly id: NodeId; readonly address: string },
  ) => Promise<T>,
): Promise<T[]> {
  const call = queryOptions(context, context.timeoutMs(), context.signal);
  const { members } = network.transport;
  const others = sortedIds(members.keys()).filter((id) => id !== options.id);
  return Promise.all(
    others.map((id) => {
      const address = members.get(id) ?? "";
      return ask(createClient(RaftHostService, dialer.dial(address)), call, { id, address });
    }),
  );
}
