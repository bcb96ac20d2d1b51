// Reports replicas that know a leader but make no progress, and links that work in one direction only.

import type { MetricsResponse } from "../../gen/raftnode/metrics_pb.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { type Finding, problem } from "./finding.js";
import { type GroupView, named } from "./group-view.js";

export function checkStuckNodes(replicas: readonly MetricsResponse[]): Finding[] {
  const receivers = replicas.flatMap(({ peers }) => peers).filter(({ state }) => state === "Snapshot");
  return replicas
    .filter((replica) => isOnlyStuck(replica) && receivers.every(({ id }) => id !== replica.id))
    .map(({ id, stuck, leaderId }) =>
      problem("stuck", `node ${id}`, `it is stuck: ${stuck}`, remedy("stuck", leaderId !== id)),
    );
}

export function checkStuckGroups(views: readonly GroupView[]): Finding[] {
  const replicas = views.flatMap(({ reports }) => {
    const receivers = reports.flatMap(({ snapshotReceivers }) => snapshotReceivers);
    return reports.filter((report) => isOnlyStuck(report) && !receivers.includes(report.processId));
  });
  const same = Map.groupBy(replicas, ({ processId, stuck }) => `node ${processId} is stuck: ${stuck}`);
  return [...same].map(([says, groups]) => problem("stuck", named(groups), says, remedy("stuck")));
}

export function checkLinks(processes: readonly MetricsResponse[]): Finding[] {
  return processes.flatMap(({ id, oneWayPeers }) =>
    oneWayPeers.map((peer) => {
      const says = `it hears from node ${peer}, but cannot reach it: the link works in one direction only`;
      return problem("link", `node ${id}`, says, remedy("oneWayLink", peer));
    }),
  );
}

/** Other checks report an impairment and a missing leader, as they do a snapshot in transit. */
function isOnlyStuck({
  stuck,
  impairment,
  leaderId,
}: Pick<MetricsResponse, "stuck" | "impairment" | "leaderId">): boolean {
  return stuck !== undefined && impairment === "" && leaderId !== 0n;
}
