// A table of the nodes with their group counts.

import { type ProcessesResponse, type ProcessReport, ProcessState } from "../../../gen/raftnode/host_pb.js";
import { count } from "../parts/format.js";
import { asSilent } from "../parts/lost-node.js";
import { UsageCells } from "../parts/usage-cells.js";

export interface NodeCountsProps {
  readonly response: ProcessesResponse;
  /** True if the node that served the page no longer responds. */
  readonly isDown: boolean;
}

export function NodeCounts({ response: { id, processes, directory }, isDown }: NodeCountsProps) {
  const draining = directory?.entries.filter(({ state }) => state === ProcessState.DRAINING) ?? [];
  return (
    <section class="panel">
      <table class="cards">
        <thead>
          <tr>
            <th>Node</th>
            <th class="number">Running</th>
            <th class="number">Led here</th>
            <th class="number">Asleep</th>
            <th class="number">Without leader</th>
            <th class="number">Failed</th>
            <th class="number">Log</th>
            <th class="number">Disk free</th>
            <th>Version</th>
          </tr>
        </thead>
        <tbody>
          {processes.map((process) => (
            <NodeRow
              key={`${process.id}`}
              process={isDown && process.id === id ? asSilent(process) : process}
              isServing={process.id === id}
              isDraining={draining.some((entry) => entry.id === process.id)}
            />
          ))}
        </tbody>
      </table>
    </section>
  );
}

interface RowProps {
  readonly process: ProcessReport;
  readonly isServing: boolean;
  readonly isDraining: boolean;
}

function NodeRow({
  process: { id, address, metrics, groups, problem, zone },
  isServing,
  isDraining,
}: RowProps) {
  const name = (
    <th scope="row">
      <span class="node-name">Node {`${id}`}</span>
      {isServing && <span class="hint"> this page</span>}
      {zone !== "" && <span class="hint"> in {zone}</span>}
      {isDraining && <span class="warning-text"> draining</span>}
      <span class="address mono">{address}</span>
    </th>
  );
  if (metrics === undefined || groups === undefined) {
    return (
      <tr class="silent">
        {name}
        <td colSpan={8} class="why">
          <span class="badge bad">no response</span> {problem}
        </td>
      </tr>
    );
  }
  return (
    <tr>
      {name}
      <td data-name="Running" class="number">
        {count(groups.running)}
        {groups.opening > 0 && <span class="hint"> and {count(groups.opening)} opening</span>}
      </td>
      <td data-name="Led here" class="number">
        {count(groups.led)}
      </td>
      <td data-name="Asleep" class="number">
        {count(groups.asleep)}
      </td>
      <td data-name="Without leader" class={groups.withoutLeader > 0 ? "number warning-text" : "number"}>
        {count(groups.withoutLeader)}
      </td>
      <td data-name="Failed" class={groups.failed > 0 ? "number bad-text" : "number"}>
        {count(groups.failed)}
      </td>
      <UsageCells metrics={metrics} />
    </tr>
  );
}
