// The Cluster page: health checks, the list of nodes, and the load.

import { checkCluster } from "../../../admin/diagnosis/check-cluster.js";
import { tasksOfGroup } from "../../../admin/diagnosis/database-tasks.js";
import { nodeResultsOf } from "../../../admin/diagnosis/node-result.js";
import { type ClusterResponse, type NodeReport, Role } from "../../../gen/raftnode/metrics_pb.js";
import { EXPIRY_WARNING_MS } from "../../../protocol/certificate-expiry.js";
import { addressesOf } from "../../../protocol/node-addresses.js";
import { DatabaseTasks } from "../parts/database-tasks.js";
import { count, duration } from "../parts/format.js";
import { asSilent } from "../parts/lost-node.js";
import { UsageCells } from "../parts/usage-cells.js";
import { Findings, withNodeAddresses } from "./findings.js";
import { LoadGraphs } from "./load-graphs.js";
import { type ClusterState, leaderOf, membersOf, responsesOf } from "./reports.js";

const ROLE_NAMES: Readonly<Record<Role, string>> = {
  [Role.UNSPECIFIED]: "unknown",
  [Role.FOLLOWER]: "follower",
  [Role.PRE_CANDIDATE]: "candidate",
  [Role.CANDIDATE]: "candidate",
  [Role.LEADER]: "leader",
  [Role.LEARNER]: "learner",
};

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

interface NodeTableProps {
  readonly response: ClusterResponse;
  /** True if the node that served the page no longer responds. */
  readonly isDown: boolean;
}

/** A table of the nodes and their main figures. On a phone, each row becomes a card. */
function NodeTable({ response, isDown }: NodeTableProps) {
  const commit = leaderOf(response)?.commit;
  const members = new Set(membersOf(response).map(({ id }) => id));
  return (
    <section class="panel">
      <table class="cards">
        <thead>
          <tr>
            <th>Node</th>
            <th>Role</th>
            <th class="number">Term</th>
            <th class="number">Lag</th>
            <th class="number">Log</th>
            <th class="number">Disk free</th>
            <th>Version</th>
            <th>Certificates</th>
          </tr>
        </thead>
        <tbody>
          {response.nodes.map((node) => (
            <NodeRow
              key={`${node.id}`}
              node={isDown && node.id === response.id ? asSilent(node) : node}
              commit={commit}
              isServing={node.id === response.id}
              isMember={members.has(node.id)}
            />
          ))}
        </tbody>
      </table>
    </section>
  );
}

interface RowProps {
  readonly node: NodeReport;
  /** The leader's commit index. Undefined if there is no leader. */
  readonly commit: bigint | undefined;
  readonly isServing: boolean;
  readonly isMember: boolean;
}

function NodeRow({ node, commit, isServing, isMember }: RowProps) {
  const { id, address, metrics, problem } = node;
  const name = (
    <th scope="row">
      <span class="node-name">Node {`${id}`}</span>
      {isServing && <span class="hint"> this page</span>}
      <span class="address mono">{address}</span>
    </th>
  );
  if (metrics === undefined) {
    return (
      <tr class="silent">
        {name}
        <td data-name="Role">
          <span class="badge bad">no response</span>
        </td>
        <td colSpan={6} class="why">
          {problem}
        </td>
      </tr>
    );
  }
  const { usage } = metrics;
  const lag = commit === undefined ? undefined : commit - metrics.applied;
  const role = isMember ? ROLE_NAMES[metrics.role] : "not a member";
  return (
    <tr>
      {name}
      <td data-name="Role">
        <span class={`badge ${role === "leader" ? "accent" : role === "candidate" ? "warning" : ""}`}>
          {role}
        </span>
      </td>
      <td data-name="Term" class="number">
        {count(metrics.term)}
      </td>
      <td data-name="Lag" class="number">
        {lag === undefined ? "–" : count(lag < 0n ? 0n : lag)}
      </td>
      <UsageCells metrics={metrics} />
      <td data-name="Certificates">
        <Certificates endMs={Number(usage?.certificatesEndMs ?? 0n)} nowMs={Number(metrics.nowMs)} />
      </td>
    </tr>
  );
}

function Certificates({ endMs, nowMs }: { readonly endMs: number; readonly nowMs: number }) {
  if (endMs === 0) return <span class="muted">none</span>;
  const leftMs = endMs - nowMs;
  if (leftMs <= 0) return <span class="bad-text">expired</span>;
  const words = `expire in ${duration(leftMs)}`;
  return leftMs < EXPIRY_WARNING_MS ? <span class="warning-text">{words}</span> : <span>{words}</span>;
}
