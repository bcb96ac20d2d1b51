// Builds the report of this process, and collects the reports of the other processes that it knows.

import { create } from "@bufbuild/protobuf";
import { type Client, createClient, type HandlerContext } from "@connectrpc/connect";
import { type ProcessReport, ProcessReportSchema, RaftHostService } from "../../../gen/raftnode/host_pb.js";
import { type MetricsResponse, MetricsResponseSchema } from "../../../gen/raftnode/metrics_pb.js";
import { NEWEST_FORMAT } from "../../../protocol/machine-version.js";
import type { NodeId } from "../../../raft/core/types.js";
import { copyWarning, isDisplaced } from "../../../raft/runtime/status/own-address.js";
import { NEWEST_ENTRY_FORMAT } from "../../../raft/runtime/time/stamp.js";
import { NEWEST_LOG_FORMAT } from "../../../raft/storage/log/records/log-format.js";
import { isSameAddress } from "../../../util/same-address.js";
import { usageOf } from "../../monitoring/node-usage.js";
import { advertisedOf } from "../../process/addresses.js";
import { consoleOriginAt } from "../../process/console-origin.js";
import type { HostProcess } from "../../process/host-process.js";
import { securityReport } from "../../security/security-report.js";
import { clockAheadMs, type QueryOptions, queryOptions, queryPeer } from "../../services/query-peer.js";
import type { Directory } from "../directory/directory.js";
import type { GroupView } from "../groups/group-view.js";
import { countGroups } from "./host-metrics.js";

/** Returns the metrics that apply to the whole process. */
export function processMetrics(host: HostProcess): MetricsResponse {
  const { options, version, incarnation, logs, certificates, network } = host;
  const { id, clusterId } = options;
  const log = logs.stats();
  return create(MetricsResponseSchema, {
    id,
    clusterId,
    identity: host.identity.describe(),
    version,
    incarnation,
    typedMachineFormat: NEWEST_FORMAT,
    logFormat: NEWEST_LOG_FORMAT,
    entryFormat: NEWEST_ENTRY_FORMAT,
    ...host.monitors.machines.versions("led"),
    sqliteVersion: host.monitors.machines.sqliteVersion,
    nowMs: BigInt(Date.now()),
    outOfSpace: log.space !== "ok",
    usage: usageOf({ log, certificates: certificates?.expiry }),
    ...securityReport(host.access, certificates),
    oneWayPeers: [...network.transport.oneWayPeers],
    duplicateNodes: [...network.duplicates.members],
  });
}

export function ownReport(
  host: HostProcess,
  groups: readonly GroupView[],
  directory: Directory,
): ProcessReport {
  const slowWriteMs = groups.reduce((slowest, group) => Math.max(slowest, group.slowWriteMs ?? 0), 0);
  const failed = groups.find((group) => group.snapshotFailure !== undefined);
  const snapshotFailure = failed && `${failed.snapshotFailure} (group ${failed.id})`;
  return create(ProcessReportSchema, {
    id: host.options.id,
    address: directory.ownAddress,
    zone: directory.zone,
    metrics: {
      ...processMetrics(host),
      slowWriteMs,
      wasSlowLeader: groups.some((group) => group.wasSlowLeader) || undefined,
      snapshotFailure,
      copyWarning: copyWarningOf(host, groups),
      consoleOrigin: consoleOriginAt(directory.ownAddress, host),
    },
    groups: countGroups(groups),
  });
}

function copyWarningOf({ options }: HostProcess, groups: readonly GroupView[]): string | undefined {
  const advertised = advertisedOf(options);
  if (advertised === undefined) return undefined;
  const displaced = groups.find(
    ({ leaderId, isLeader, voters, addresses }) =>
      (leaderId === undefined || (isLeader && voters.length === 1)) &&
      isDisplaced(advertised, addresses.get(options.id), isLeader),
  );
  return displaced && copyWarning(advertised.address, displaced.addresses.get(options.id));
}

/** Returns a report for every other known process, and merges their directories into this one. Never throws. */
export function reportsOfOthers(
  host: HostProcess,
  directory: Directory,
  context: HandlerContext,
): Promise<ProcessReport[]> {
  return queryPeers(host, directory, context, async (client, options, { id, address }) => {
    const queriedAtMs = Date.now();
    // Both addresses are tried at once, because the caller's deadline covers only one timeout.
    const newAddress = newAddressOf(host, id, address, options);
    const asked = await queryPeer(address, options, () => client.processes({ onlyAsked: true }, options));
    if ("problem" in asked)
      return create(ProcessReportSchema, { id, address, ...asked, advertisedAddress: await newAddress });
    const [report] = asked.response.processes;
    if (report?.id !== id) {
      const problem = `node ${report?.id} responds at ${address}`;
      return create(ProcessReportSchema, { id, address, problem });
    }
    if (report.metrics?.clusterId === host.options.clusterId) directory.learn(asked.response.directory);
    return Object.assign(report, {
      address,
      clockAheadMs: clockAheadMs(report.metrics?.nowMs ?? 0n, queriedAtMs),
    });
  });
}

/** Returns the other address that a process has named in its calls, if it responds there. It may have stopped since. */
async function newAddressOf(
  { network, dialer }: HostProcess,
  id: NodeId,
  known: string,
  options: QueryOptions,
): Promise<string> {
  const address = network.advertised.get(id) ?? known;
  if (isSameAddress(address, known)) return "";
  const asked = await queryPeer(address, options, () =>
    createClient(RaftHostService, dialer.dial(address)).processes({ onlyAsked: true }, options),
  );
  return "response" in asked && asked.response.processes[0]?.id === id ? address : "";
}

/** Calls all other processes concurrently on behalf of a caller. */
export function queryPeers<T>(
  { dialer }: HostProcess,
  directory: Directory,
  context: HandlerContext,
  ask: (
    client: Client<typeof RaftHostService>,
    options: QueryOptions,
    process: { readonly id: NodeId; readonly address: string },
  ) => Promise<T>,
): Promise<T[]> {
  const call = queryOptions(context, context.timeoutMs(), context.signal);
  return Promise.all(
    directory
      .peers()
      .map((peer) => ask(createClient(RaftHostService, dialer.dial(peer.address)), call, peer)),
  );
}
