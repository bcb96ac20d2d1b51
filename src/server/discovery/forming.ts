// Decides whether empty nodes may form a cluster, and which of them does it. See docs/decisions/0051.

import type { NodeDescription } from "../../gen/service_pb.js";
import { canonicalAddress } from "../../util/same-address.js";

/** What the node at an address has responded, or why it has not. */
export type Sighting =
  | { readonly address: string; readonly node: NodeDescription }
  | { readonly address: string; readonly node?: undefined; readonly problem: string };

/** Only the node at this address forms the cluster. Two founders could see different folders, and form two. */
export function founderAddress(addresses: readonly string[]): string | undefined {
  return normalized(addresses)[0];
}

/** Returns why each of the other listed nodes keeps a cluster from forming. It may form if there is no reason. */
export function obstaclesToForming(own: NodeDescription, others: readonly Sighting[]): string[] {
  return others.flatMap((sighting) => {
    const obstacle = sighting.node === undefined ? sighting.problem : objectionOf(sighting.node, own);
    return obstacle === undefined ? [] : `${sighting.address} (${obstacle})`;
  });
}

function objectionOf(node: NodeDescription, own: NodeDescription): string | undefined {
  if (!node.empty) return "it belongs to a cluster, or has met one";
  if (normalized(node.addresses).join() !== normalized(own.addresses).join())
    return `it lists other addresses: ${node.addresses.join(", ")}`;
  return node.founderId === own.founderId
    ? undefined
    : `it has not reached ${founderAddress(own.addresses)} yet`;
}

function normalized(addresses: readonly string[]): string[] {
  return addresses.map(canonicalAddress).sort();
}
