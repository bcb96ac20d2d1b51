// Shows the version of a node's typed machine beside the enabled one. They differ during an upgrade.

import type { MetricsResponse } from "../../../gen/raftnode/metrics_pb.js";
import { DATABASE_VERSION, versionLabel } from "../../../protocol/machine-version.js";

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
