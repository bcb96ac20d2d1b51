// The identity of a cluster: the random ids of its nodes' data folders. Nodes and clients that know one folder in common belong to
// the same cluster. See docs/internals/decisions/0016.

export interface FolderRecord {
  /** A random id, generated when the folder is created. */
  readonly id: string;
  /** The folder has persisted at least this term. */
  readonly term: bigint;
}

/** The data folder of each node, by node id. */
export type Folders = ReadonlyMap<bigint, FolderRecord>;

/** What one node knows about the folders of its cluster, including its own. */
export interface FolderRecords {
  /** The index of the membership that the node has applied. */
  readonly asOf: bigint;
  readonly folders: Folders;
  /**
   * When the cluster was last recovered, in milliseconds since 1970. Absent if it never was. A later time means that revisions
   * and log indexes may have been used again. A count would repeat if a recovery is redone from a copy of the folder.
   */
  readonly recoveredAt?: bigint | undefined;
}

/** The records of the node `from`. */
export interface Report extends FolderRecords {
  readonly from: bigint;
}

const NUMBER = /^[0-9]{1,20}$/;
const RECORD = /^([0-9]{1,20})=([0-9a-f]{16})\.([0-9]{1,20})$/;

/**
 * Formats the membership index and each node's folder id and term, as in `57;1=0011223344556677.9,2=8899aabbccddeeff.9`. The time
 * of a recovery follows after another semicolon.
 */
export function formatRecords({ asOf, folders, recoveredAt }: FolderRecords): string {
  const sorted = [...folders].sort(([one], [other]) => (one < other ? -1 : 1));
  const list = sorted.map(([node, { id, term }]) => `${node}=${id}.${term}`).join(",");
  return recoveredAt === undefined ? `${asOf};${list}` : `${asOf};${list};${recoveredAt}`;
}

/** Returns undefined for any other text. Foreign members send none. */
export function parseRecords(text: string): FolderRecords | undefined {
  const [asOf = "", list = "", recoveredAt = ""] = text.split(";");
  if (!NUMBER.test(asOf)) return undefined;
  const folders = new Map<bigint, FolderRecord>();
  for (const each of list.split(",")) {
    const [, node = "", id = "", term = ""] = RECORD.exec(each) ?? [];
    if (id === "") return undefined;
    folders.set(BigInt(node), { id, term: BigInt(term) });
  }
  return {
    asOf: BigInt(asOf),
    folders,
    ...(NUMBER.test(recoveredAt) && { recoveredAt: BigInt(recoveredAt) }),
  };
}

/** Group 0 begins in term 1. A node without it has no membership index, and its term counts only elections. */
export function hasSeenElection({ from, asOf, folders }: Report): boolean {
  return (folders.get(from)?.term ?? 0n) > (asOf === 0n ? 0n : 1n);
}

export function shareFolder(one: Folders, other: Folders): boolean {
  return [...one].some(([node, { id }]) => other.get(node)?.id === id);
}

/** Returns the nodes that both sides know, but with different folders. */
export function disputedNodes(one: Folders, other: Folders): bigint[] {
  return [...one].flatMap(([node, { id }]) => ((other.get(node)?.id ?? id) === id ? [] : node));
}

/**
 * Whether the sides are certainly different clusters. Having no folder in common is not enough, because a new node knows only its
 * own, and two nodes with many groups may not have met yet.
 */
export function areDifferentClusters(one: Folders, other: Folders): boolean {
  return !shareFolder(one, other) && disputedNodes(one, other).length > 0;
}
