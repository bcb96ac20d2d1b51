// The cluster that a client has been using, and the rule by which it moves on to a successor. See docs/decisions/0016.

import type { MembersResponse, NodeIdentity } from "../gen/service_pb.js";
import { addressProblem } from "../services/address.js";
import { type Folders, parseRecords, shareFolder } from "../util/folder-records.js";

/** What one node has said about its cluster. */
export interface KnownCluster {
  readonly clusterId: string;
  /** Undefined if the node runs an earlier version. */
  readonly identity: NodeIdentity | undefined;
  /** The log index of the membership. */
  readonly index: bigint;
  readonly addresses: readonly string[];
}

export function knownCluster({ clusterId, identity, membership }: MembersResponse): KnownCluster {
  const addresses = (membership?.members ?? [])
    .map(({ address }) => address)
    .filter((address) => addressProblem(address) === undefined);
  return { clusterId, identity, index: membership?.index ?? 0n, addresses };
}

/** Returns the value of `EXPECTED_CLUSTER_HEADER`. A cluster of an earlier version is known only by its id. */
export function expectationOf({ clusterId, identity }: KnownCluster): string | undefined {
  if (identity === undefined && clusterId === "") return undefined;
  return `${identity?.folders ?? "-"} ${encodeURIComponent(clusterId)}`;
}

/**
 * Returns the cluster that has replaced `own`, if any: one that was restored from it, or rebuilt under its id. A stranger that has
 * taken an address is neither, and nothing has replaced a cluster that still responds.
 * @param found the cluster at each endpoint that has responded
 * @param configured the endpoints that the client was given
 */
export function successorOf(
  own: KnownCluster,
  found: ReadonlyMap<string, KnownCluster>,
  configured: readonly string[],
): KnownCluster | undefined {
  const clusters = [...found.values()];
  if (clusters.some((other) => isSame(own, other))) return undefined;
  const known = [...configured, ...own.addresses];
  // Some of the members' addresses do not speak for the rest. Other endpoints, such as a load balancer, stand for the whole cluster.
  const hasFrontEnd = configured.some((endpoint) => !own.addresses.includes(endpoint));
  return clusters.find((other) => {
    const holdsMostOf = (endpoints: readonly string[]): boolean =>
      endpoints.filter((endpoint) => isSame(other, found.get(endpoint))).length > endpoints.length / 2;
    const holdsMost = holdsMostOf(own.addresses) || (hasFrontEnd && holdsMostOf(configured));
    // A name or an IP address can pass to another node by accident, but an operator has chosen the addresses of its members.
    const knownMembers = other.addresses.filter((address) => known.includes(address)).length;
    if (wasRestoredFrom(own, other)) return holdsMost || knownMembers > 0;
    return other.clusterId === own.clusterId && holdsMost && knownMembers > own.addresses.length / 2;
  });
}

/** A backup may not name its cluster, and may be restored a second time. A rehearsal names no origin. */
function wasRestoredFrom(own: KnownCluster, other: KnownCluster): boolean {
  const origin = other.identity?.restoredFrom;
  return origin !== undefined && ["", own.clusterId, own.identity?.restoredFrom].includes(origin);
}

function isSame(one: KnownCluster, other: KnownCluster | undefined): boolean {
  if (one.identity === undefined) return one.clusterId === other?.clusterId;
  return shareFolder(foldersOf(one), foldersOf(other));
}

function foldersOf(cluster: KnownCluster | undefined): Folders {
  return parseRecords(cluster?.identity?.folders ?? "")?.folders ?? new Map();
}
