// The metrics of the traffic with other nodes. Those of a removed node or a former address end, so that no series outlives it.

import type { NodeId } from "../../raft/core/types.js";
import type { ProcessMetricsView } from "../embedded-node.js";
import type { HostProcess } from "./host-process.js";

/** @param members the addresses of the known nodes */
export function networkMetrics(
  { network, dialer }: Pick<HostProcess, "network" | "dialer">,
  members: ReadonlyMap<NodeId, string>,
): Pick<ProcessMetricsView, "transport" | "forwarded"> {
  const transport = network.transport.metrics();
  // A node that is joining talks to a leader that it does not know as a member yet.
  const nodes = new Map([...transport.peers.map(({ id, address }) => [id, address] as const), ...members]);
  const addresses = new Set(nodes.values());
  return {
    transport: { ...transport, received: transport.received.filter(({ from }) => nodes.has(from)) },
    forwarded: dialer.metrics().filter(({ address }) => addresses.has(address)),
  };
}
