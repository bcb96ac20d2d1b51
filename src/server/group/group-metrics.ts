// The metrics of a group and its process, as an object and as the `/metrics` page.

import { withJson } from "../../raft/core/json-view.js";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import { DEFAULT_SPACE_LIMITS } from "../../raft/storage/space-guard.js";
import type { EmbedContext, EmbedMetricsView } from "../embedded-node.js";
import { prometheusText, writeEvictions } from "../http/prometheus.js";
import type { HostProcess } from "../process/host-process.js";
import { networkMetrics } from "../process/network-metrics.js";
import type { PrometheusText } from "../services/monitoring/prometheus-text.js";
import type { GroupSettings } from "./group-options.js";
import type { GroupStorage } from "./open-storage.js";

export function metricsOf<M extends StateMachine>(
  { network, dialer, monitors, certificates }: HostProcess,
  { log }: GroupStorage<M>,
  node: RaftNode,
): () => EmbedMetricsView {
  return () =>
    withJson({
      node: node.metrics,
      ...networkMetrics({ network, dialer }, network.transport.members),
      log: log.stats(),
      eventLoopDelay: monitors.eventLoopDelay.view(),
      openFiles: monitors.openFiles.view,
      certificates: certificates?.expiry,
    });
}

/** Returns the function that renders `/metrics` for a process with a single group. */
export function metricsPage<M extends StateMachine>(
  { access, callMemory, monitors, version, options }: HostProcess,
  { prometheus }: GroupSettings<M>,
  context: EmbedContext<M>,
  writeDiscovery: ((text: PrometheusText) => void) | undefined,
): () => string {
  const { node, stateMachine, metrics, logger } = context;
  const { quotaBytes = DEFAULT_SPACE_LIMITS.quotaBytes } = options.log?.space ?? {};
  const own = prometheus?.(stateMachine, context);
  let hasFailed = false;
  const more = (text: PrometheusText): void => {
    access.writeMetrics(text);
    monitors.machines.writeMetrics(text);
    monitors.routeMetrics.writeMetrics(text);
    writeEvictions(text, callMemory);
    writeDiscovery?.(text);
    try {
      own?.(text);
    } catch (error) {
      // The node's own metrics matter most when the program is in trouble.
      if (!hasFailed)
        logger.error({ error }, "the prometheus callback threw, so /metrics lacks the rest of its metrics");
      hasFailed = true;
    }
  };
  return () => {
    node.internals.probeProgress();
    return prometheusText({ status: node.status(), metrics: metrics(), quotaBytes, version, more });
  };
}
