// Finds the ids of the nodes that a command names by their addresses.

import { byCluster } from "../admin/diagnosis/clusters.js";
import { hasResponded } from "../admin/diagnosis/node-result.js";
import type { NodeAddresses } from "../protocol/node-addresses.js";
import type { NodeId } from "../raft/core/types.js";
import { isSameAddress } from "../util/same-address.js";
import type { ClientOptions, NodeName } from "./arguments.js";
import { noResponse } from "./doctor/no-response.js";
import { queryNodes } from "./doctor/query-nodes.js";
import { CommandError, ExitStatus } from "./exit-status.js";
import { scopeOf } from "./groups/scope.js";

/** Asks the cluster only if the name is an address. @throws CommandError unless exactly one node has it */
export async function resolveNode(name: NodeName, options: ClientOptions): Promise<NodeId> {
  return typeof name === "bigint" ? name : idAt(name, await addressesInCluster(options));
}

/** @throws CommandError unless exactly one node has the address */
export function idAt(address: string, addresses: NodeAddresses): NodeId {
  const [id, ...others] = [...addresses].flatMap(([id, own]) => (isSameAddress(own, address) ? id : []));
  if (id !== undefined && others.length === 0) return id;
  const problem = `${id === undefined ? "no member has" : "several members have"} the address ${address}`;
  const members = [...addresses].map(([id, own]) => `${id} at ${own}`).join(", ");
  throw new CommandError(
    ExitStatus.failed,
    `${problem}; the members are: ${members || "none"}`,
    "unknownNode",
  );
}

/** Uses the newest membership, because an address passes to another id when a folder is replaced. */
async function addressesInCluster(options: ClientOptions): Promise<NodeAddresses> {
  const { group: _, ...wholeCluster } = options;
  const { host } = await scopeOf(wholeCluster);
  if (host !== undefined) return new Map(host.processes.map(({ id, address }) => [id, address]));
  const results = await queryNodes(options, { group: options.group });
  const responses = results.filter(hasResponded);
  if (responses.length === 0)
    throw noResponse(
      results.flatMap((result) => (hasResponded(result) ? [] : result)),
      options,
    );
  // The endpoints come first. A member's address may lead to another cluster.
  const [own = []] = byCluster(responses, ({ metrics }) => metrics);
  const [newest] = own
    .flatMap(({ metrics }) => metrics.membership ?? [])
    .sort((one, other) => Number(other.index - one.index));
  return new Map(newest?.members.map(({ id, address }) => [id, address]));
}
