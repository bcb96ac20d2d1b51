// Sorts the nodes that a tool has reached into clusters. Two clusters may have the same cluster id.

import type { MetricsResponse } from "../../gen/raftnode/metrics_pb.js";
import {
  areDifferentClusters,
  type Folders,
  hasSeenElection,
  parseRecords,
  shareFolder,
} from "../../protocol/folder-records.js";
import { type Remedy, remedy } from "../../raft/remedies/remedy.js";

export type IdentifiedNode = Pick<MetricsResponse, "id" | "clusterId" | "identity" | "membership"> &
  Partial<Pick<MetricsResponse, "bootstrapId" | "addressList">>;

interface NodeReport {
  readonly metrics?: IdentifiedNode | undefined;
}

export function inDifferentClusters(one: IdentifiedNode, other: IdentifiedNode): boolean {
  if (one.clusterId !== other.clusterId || wereFormedApart(one, other)) return true;
  const own = foldersOf(one);
  const others = foldersOf(other);
  if (areDifferentClusters(own, others)) return true;
  // Clusters whose nodes have different ids contradict each other about no folder.
  return own.size > 0 && others.size > 0 && !shareFolder(own, others) && haveOtherMembers(one, other);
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

export function spanClusters(reports: readonly NodeReport[]): boolean {
  return byCluster(reports, ({ metrics }) => metrics).length > 1;
}

/** Whether two of the clusters that these nodes belong to have the same cluster id. */
export function includeTwins(reports: readonly NodeReport[]): boolean {
  const ids = byCluster(reports, ({ metrics }) => metrics).map(([first]) => first?.metrics?.clusterId);
  return new Set(ids).size < ids.length;
}

/** The advice for nodes of several clusters. If they share an id, a folder may be the only copy of this cluster's writes. */
export function remedyForClusters(reports: readonly NodeReport[]): Remedy {
  return remedy(includeTwins(reports) ? "twinClusters" : "oneCluster");
}

/** With `addresses`, each formation has new node ids. Nodes with `members` may share ids, and `checkBootstrap` reports them. */
function wereFormedApart(one: IdentifiedNode, other: IdentifiedNode): boolean {
  if (one.addressList === undefined && other.addressList === undefined) return false;
  return Boolean(one.bootstrapId && other.bootstrapId) && one.bootstrapId !== other.bootstrapId;
}

/** Whether both nodes have a single group, and no member in common. With many groups, one membership does not list all nodes. */
function haveOtherMembers(one: IdentifiedNode, other: IdentifiedNode): boolean {
  const [own = [], others = []] = [one, other].map(({ identity, membership }) =>
    identity?.manyGroups === false ? membership?.members.map(({ id }) => id) : undefined,
  );
  return own.length > 0 && others.length > 0 && !own.some((id) => others.includes(id));
}

/** A node that has lost its folder is no cluster of its own: it must be possible to diagnose and replace it. */
function foldersOf({ id, identity }: IdentifiedNode): Folders {
  const records = identity?.suspendedBy === 0n ? parseRecords(identity.folders) : undefined;
  const isEstablished =
    records !== undefined && (records.folders.size > 1 || hasSeenElection({ ...records, from: id }));
  return isEstablished ? records.folders : new Map();
}
