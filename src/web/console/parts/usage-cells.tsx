// The table cells for a node's log size, free disk space and version.

import type { MetricsResponse } from "../../../gen/raftnode/metrics_pb.js";
import { bytes } from "./format.js";
import { MachineVersion } from "./machine-version.js";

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
