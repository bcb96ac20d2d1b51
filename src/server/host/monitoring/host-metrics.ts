// The metrics of a process with many groups. Group metrics are summed, so a scrape is no larger for thousands of groups than for
// a few.

import { withJson } from "../../../raft/core/json-view.js";
import { differs } from "../../../raft/runtime/comparison/standing.js";
import type { NodeMetricsView } from "../../../raft/runtime/metrics.js";
import type { GroupLogsStats } from "../../../raft/storage/group-logs.js";
import type { ProcessMetricsView } from "../../embedded-node.js";
import { prometheusText, STUCK_CAUSES, writeEvictions, writeHealth } from "../../http/prometheus.js";
import type { HostProcess } from "../../process/host-process.js";
import { networkMetrics } from "../../process/network-metrics.js";
import type { PrometheusText } from "../../services/monitoring/prometheus-text.js";
import type { Directory } from "../directory/directory.js";
import type { GroupView } from "../groups/group-view.js";

/** The number of groups in a process, by state. */
export interface GroupCounts {
  readonly running: number;
  readonly opening: number;
  readonly failed: number;
  /** Groups from which this process was removed. */
  readonly removed: number;
  /** Groups that this process leads. */
  readonly led: number;
  /** Running groups without a known leader. */
  readonly withoutLeader: number;
  readonly asleep: number;
  /** Running groups whose replica in this process cannot serve. */
  readonly impaired: number;
  /** Groups whose state in this process differs from that of another member. */
  readonly diverged: number;
}

/** A copy of all metrics of a process with many groups. */
export interface HostMetricsView extends ProcessMetricsView {
  readonly groups: GroupCounts;
  /** Totals over all groups since the process started, including groups that were closed or removed. */
  readonly nodes: NodeMetricsView;
  readonly log: GroupLogsStats;
}

export function hostMetrics(
  { network, logs, dialer, monitors, certificates }: HostProcess,
  groups: readonly GroupView[],
  directory: Pick<Directory, "peers">,
): HostMetricsView {
  return withJson({
    groups: countGroups(groups),
    nodes: monitors.groupTotals.view(),
    ...networkMetrics(
      { network, dialer },
      new Map(directory.peers().map(({ id, address }) => [id, address])),
    ),
    log: logs.stats(),
    eventLoopDelay: monitors.eventLoopDelay.view(),
    openFiles: monitors.openFiles.view,
    certificates: certificates?.expiry,
  });
}

export function countGroups(groups: readonly GroupView[]): GroupCounts {
  const count = (isOne: (group: GroupView) => boolean) => groups.filter(isOne).length;
  return {
    running: count(({ state }) => state === "running"),
    opening: count(({ state }) => state === "opening"),
    failed: count(({ state }) => state === "failed"),
    removed: count(({ state }) => state === "removed"),
    led: count(({ isLeader }) => isLeader),
    withoutLeader: count(({ state, leaderId }) => state === "running" && leaderId === undefined),
    asleep: count(({ isAsleep }) => isAsleep),
    impaired: count(({ impairment }) => impairment !== undefined),
    diverged: count(({ agreement }) => differs(agreement)),
  };
}

/** Renders the `/metrics` page. @param isRunning false after a fatal error of the process */
export function hostMetricsPage(
  host: HostProcess,
  views: readonly GroupView[],
  directory: Pick<Directory, "peers">,
  isRunning: boolean,
): string {
  const { access, callMemory, monitors, logs, network, version } = host;
  const metrics = hostMetrics(host, views, directory);
  const { nodes, log, groups } = metrics;
  const { running, opening, failed, removed, led, withoutLeader, asleep, impaired } = groups;
  const more = (text: PrometheusText): void => {
    writeHealth(text, isRunning, logs.space);
    for (const [state, count] of Object.entries({ running, opening, failed, removed })) {
      text.gauge("groups", "Groups on this node, by state.", count, { state });
    }
    text.gauge("groups_led", "Groups that this node leads.", led);
    text.gauge("groups_without_leader", "Running groups without a known leader.", withoutLeader);
    text.gauge("groups_asleep", "Idle groups that are asleep.", asleep);
    text.gauge("groups_impaired", "Running groups whose replica on this node cannot serve.", impaired);
    text.gauge(
      "groups_diverged",
      "Groups whose state on this node differs from that of another replica.",
      groups.diverged,
    );
    for (const cause of STUCK_CAUSES) {
      const { length } = views.filter(({ stuck }) => stuck?.cause === cause);
      text.gauge("groups_stuck", "Groups whose replica on this node makes no progress, by cause.", length, {
        cause,
      });
    }
    text.gauge(
      "network_one_way_peers",
      "Peers that reach this node, but that it cannot reach.",
      network.transport.oneWayPeers.length,
    );
    access.writeMetrics(text);
    monitors.machines.writeMetrics(text);
    monitors.routeMetrics.writeMetrics(text);
    writeEvictions(text, callMemory);
  };
  const { quotaBytes } = log.limits;
  return prometheusText({ metrics: { ...metrics, node: nodes }, quotaBytes, version, more });
}
