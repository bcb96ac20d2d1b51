// Finds the consoles of the other nodes in the latest report.

import type { NodeReport } from "../../../gen/raftnode/metrics_pb.js";

/** What the node that served the page has reported about all nodes. */
export interface Reports {
  /** The id of that node. */
  readonly id: bigint;
  readonly nodes: readonly Pick<NodeReport, "id" | "metrics">[];
}

export interface OtherConsole {
  readonly id: bigint;
  readonly origin: string;
}

const LOOPBACK = /^(localhost|127\.[\d.]+|\[::1\])$/;

/** Returns the consoles of the other nodes of this cluster that have responded. */
export function otherConsoles(reports: Reports): OtherConsole[] {
  const clusterId = ownMetrics(reports)?.clusterId;
  return reports.nodes.flatMap(({ id, metrics }) => {
    const url = consoleUrl(metrics?.consoleOrigin);
    const isOther = id !== reports.id && metrics?.clusterId === clusterId;
    return isOther && url !== undefined ? [{ id, origin: url.origin }] : [];
  });
}

/**
 * Returns the consoles that this browser can be expected to reach. There are none if the page came through a proxy, a tunnel or a
 * mapped port, because the nodes' own addresses may then lead anywhere.
 */
export function reachableConsoles(reports: Reports, pageOrigin: string): OtherConsole[] {
  const own = consoleUrl(ownMetrics(reports)?.consoleOrigin);
  const page = new URL(pageOrigin);
  if (own === undefined || own.protocol !== page.protocol || own.port !== page.port) return [];
  const isLocal = LOOPBACK.test(own.hostname) && LOOPBACK.test(page.hostname);
  if (!isLocal && (own.hostname !== page.hostname || !navigator.onLine)) return [];
  return otherConsoles(reports).filter(({ origin }) => new URL(origin).protocol === page.protocol);
}

function ownMetrics({ id, nodes }: Reports): NodeReport["metrics"] {
  return nodes.find((node) => node.id === id)?.metrics;
}

function consoleUrl(origin = ""): URL | undefined {
  return /^https?:/.test(origin) && URL.canParse(origin) ? new URL(origin) : undefined;
}
