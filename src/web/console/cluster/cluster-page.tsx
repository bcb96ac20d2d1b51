// The Cluster page: health checks, the list of nodes, and the load.

import { checkCluster } from "../../../admin/diagnosis/check-cluster.js";
import { tasksOfGroup } from "../../../admin/diagnosis/database-tasks.js";
import { nodeResultsOf } from "../../../admin/diagnosis/node-result.js";
import { addressesOf } from "../../../protocol/node-addresses.js";
import { DatabaseTasks } from "../parts/database-tasks.js";
import { Findings, withNodeAddresses } from "./findings.js";
import { LoadGraphs } from "./load-graphs.js";
import { NodeTable } from "./node-table.js";
import { type ClusterState, leaderOf, responsesOf } from "./reports.js";

export function ClusterPage({ cluster }: { readonly cluster: ClusterState }) {
  const { response, problem, isDown } = cluster;
  // The error is already shown above every page.
  if (response === undefined)
    return problem === undefined ? <p class="loading">Querying the nodes …</p> : null;
  const leader = leaderOf(response);
  return (
    <div class={problem === undefined ? "stack" : "stack stale"}>
      {problem === undefined && leader === undefined && (
        <p class="notice bad">
          <strong>The cluster has no leader.</strong> Nothing can be written until one is elected. The
          findings below say why.
        </p>
      )}
      {problem === undefined && (
        <Findings
          findings={withNodeAddresses(
            checkCluster(nodeResultsOf(response)),
            addressesOf(responsesOf(response)),
          )}
        />
      )}
      <NodeTable response={response} isDown={isDown} />
      <DatabaseTasks list={tasksOfGroup(responsesOf(response))} />
      <LoadGraphs response={response} />
    </div>
  );
}
