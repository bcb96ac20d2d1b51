// Connects to the processes of a running cluster with many groups, and surveys them.

import { clientDialer } from "../../../client/client-dialer.js";
import type { PlacementClientOptions } from "../../../client/options.js";
import type { PeerDialer } from "../../../rpc/dialing/peer-dialer.js";
import { messageOf } from "../../../util/thrown.js";
import type { HostSurvey } from "../../diagnosis/check-placement.js";
import { spanClusters } from "../../diagnosis/clusters.js";
import { type GroupSelection, problemOf, surveyHosts } from "../../hosts/survey.js";
import { BackupError, usage } from "../backup-error.js";

/** The addresses and credentials with which to reach the processes of a cluster. `deadlineMs` does not limit transfers. */
export type ClusterAccess = Pick<PlacementClientOptions, "endpoints" | "tls" | "token" | "deadlineMs">;

/** Runs `work` with one connection to each process that it dials. */
export function withConnections<T>(
  cluster: ClusterAccess,
  work: (dialer: PeerDialer) => Promise<T>,
): Promise<T> {
  const connections = clientDialer(cluster);
  const dialer: PeerDialer = {
    dial: (address) => connections.dial(address),
    neverSent: (error) => connections.neverSent(error),
  };
  return work(dialer).finally(() => connections.close());
}

/** @throws BackupError unless the processes that respond belong to exactly one cluster */
export async function surveyCluster(
  dialer: PeerDialer,
  endpoints: readonly string[],
  selection: GroupSelection,
  deadlineMs: number,
): Promise<{ readonly clusterId: string; readonly survey: HostSurvey }> {
  const survey = await surveyHosts(dialer, endpoints, selection, deadlineMs).catch((error: unknown) => {
    throw new BackupError("unreachable", messageOf(error));
  });
  if ("failures" in survey) {
    const causes = survey.failures.map(({ endpoint, error }) => problemOf(error, endpoint));
    throw new BackupError("unreachable", `no node with many groups responds: ${causes.join("; ")}`);
  }
  const [clusterId = ""] = survey.processes.flatMap(({ metrics }) => metrics?.clusterId ?? []);
  if (spanClusters(survey.processes))
    throw usage("the endpoints belong to different clusters: name only one");
  return { clusterId, survey };
}
