// Shows the version of a node's typed machine beside the enabled one. They differ during an upgrade.

import type { MetricsResponse } from "../../../gen/service_pb.js";
import { versionLabel } from "../../../protocol/machine-version.js";

export function MachineVersion({ metrics }: { readonly metrics: MetricsResponse }) {
  const { machineVersion, enabledMachineVersion = 1 } = metrics;
  if (machineVersion === undefined) return null;
  return (
    <>
      {" "}
      <span class={machineVersion === enabledMachineVersion ? "badge" : "badge warning"}>
        machine {versionLabel(machineVersion)}, enabled {versionLabel(enabledMachineVersion)}
      </span>
    </>
  );
}
