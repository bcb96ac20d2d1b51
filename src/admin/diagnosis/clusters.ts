// Sorts the nodes that a tool has reached into clusters. Two clusters may have the same cluster id.

import type { MetricsResponse } from "../../gen/service_pb.js";
import {
  areDifferentClusters,
  type Folders,
  hasSeenElection,
  parseRecords,
} from "../../protocol/folder-records.js";

export type IdentifiedNode = Pick<MetricsResponse, "id" | "clusterId" | "identity">;

export function inDifferentClusters(one: IdentifiedNode, other: IdentifiedNode): boolean {
  return one.clusterId !== other.clusterId || areDifferentClusters(foldersOf(one), foldersOf(other));
}

/** Returns the items of each cluster, in the order of their first items. Items without a node are omitted. */
export function byCluster<T>(items: readonly T[], nodeOf: (item: T) => IdentifiedNode | undefined): T[][] {
  const clusters: { readonly items: T[]; readonly nodes: IdentifiedNode[] }[] = [];
  for (const item of items) {
    const node = nodeOf(item);
    if (node === undefined) continue;
    const own = clusters.find(({ nodes }) => !nodes.some((other) => inDifferentClusters(node, other)));
    own?.items.push(item);
    own?.nodes.push(node);
    if (own === undefined) clusters.push({ items: [item], nodes: [node] });
  }
  return clusters.map((cluster) => cluster.items);
}

export function spanClusters(reports: readonly { readonly metrics?: IdentifiedNode | undefined }[]): boolean {
  return byCluster(reports, ({ metrics }) => metrics).length > 1;
}

/** A node that has lost its folder is no cluster of its own: it must be possible to diagnose and replace it. */
function foldersOf({ id, identity }: IdentifiedNode): Folders {
  const records = identity?.suspendedBy === 0n ? parseRecords(identity.folders) : undefined;
  const isEstablished =
    records !== undefined && (records.folders.size > 1 || hasSeenElection({ ...records, from: id }));
  return isEstablished ? records.folders : new Map();
}
