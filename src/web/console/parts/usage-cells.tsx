// The table cells for a node's log size, free disk space and version.

import type { MetricsResponse } from "../../../gen/raftnode/metrics_pb.js";
import { DATABASE_VERSION, versionLabel } from "../../../protocol/machine-version.js";
import { bytes } from "./format.js";

export function UsageCells({ metrics }: { readonly metrics: MetricsResponse }) {
  const { usage, outOfSpace, version } = metrics;
  return (
    <>
      <td data-name="Log" class={outOfSpace ? "number bad-text" : "number"}>
        {usage === undefined ? "–" : bytes(usage.logUsedBytes)}
        {outOfSpace && " (full)"}
      </td>
      <td data-name="Disk free" class="number">
        {usage === undefined || usage.diskFreeBytes === 0n ? "–" : bytes(usage.diskFreeBytes)}
      </td>
      <td data-name="Version" class={metrics.machineVersion === undefined ? undefined : "whole"}>
        <span>
          {version}
          <MachineVersion metrics={metrics} />
        </span>
      </td>
    </>
  );
}

/** Shows the version of a node's typed machine beside the enabled one. They differ during an upgrade. */
export function MachineVersion({ metrics }: { readonly metrics: MetricsResponse }) {
  const { machineVersion, enabledMachineVersion = 1 } = metrics;
  if (machineVersion === undefined) return null;
  return (
    <>
      {" "}
      <span class={machineVersion === enabledMachineVersion ? "badge" : "badge warning"}>
        {describe(machineVersion, enabledMachineVersion)}
      </span>
    </>
  );
}

/** A database has no versions, but can take over from a machine that has. */
function describe(own: number, enabled: number): string {
  if (own !== DATABASE_VERSION) return `machine ${own}, enabled ${versionLabel(enabled)}`;
  return enabled === DATABASE_VERSION ? "database" : `database, enabled machine ${enabled}`;
}
