// The Cluster page: health checks, the list of nodes, and the load.

import { checkCluster } from "../../../admin/diagnosis/check-cluster.js";
import { tasksOfGroup } from "../../../admin/diagnosis/database-tasks.js";
import { nodeResultsOf } from "../../../admin/diagnosis/node-result.js";
import { addressesOf } from "../../../protocol/node-addresses.js";
import { AsOf } from "../parts/as-of.js";
import { DatabaseTasks } from "../parts/database-tasks.js";
import { Findings, withNodeAddresses } from "./findings.js";
import { LoadGraphs } from "./load-graphs.js";
import { NodeTable } from "./node-table.js";
import { type ClusterState, leaderOf, responsesOf } from "./reports.js";

export function ClusterPage({ cluster }: { readonly cluster: ClusterState }) {
  const { response, problem } = cluster;
  if (response === undefined) {
    return problem === undefined ? (
      <p class="loading">Querying the nodes …</p>
    ) : (
      <p class="notice bad">{problem}</p>
    );
  }
  const leader = leaderOf(response);
  return (
    <div class={problem === undefined ? "stack" : "stack stale"}>
      <AsOf polled={cluster} />
      {problem === undefined && leader === undefined && (
        <p class="notice bad">
          <strong>The cluster has no leader.</strong> Nothing can be written until one is elected. The
          findings below say why.
        </p>
      )}
      <Findings
        findings={withNodeAddresses(
          checkCluster(nodeResultsOf(response)),
          addressesOf(responsesOf(response)),
        )}
      />
      <NodeTable response={response} />
      <DatabaseTasks list={tasksOfGroup(responsesOf(response))} />
      <LoadGraphs response={response} />
    </div>
  );
}
