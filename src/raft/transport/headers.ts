// The headers by which the nodes of a cluster identify each other.

import type { GroupId, NodeId } from "../core/types.js";

export { GROUP_HEADER } from "../../rpc/wire/headers.js";

export const CLUSTER_HEADER = "raft-cluster-id";
export const FROM_HEADER = "raft-from";
/** The node that the sender expects at this address. Optional. */
export const TO_HEADER = "raft-to";
/** Changes with every start of a process. A new value means that the old sessions with it are dead. */
export const INCARNATION_HEADER = "raft-incarnation";
/** The address of the sender. It is used only while the membership does not name the sender. */
export const ADDRESS_HEADER = "raft-address";
/** Identifies the members' data folders as the sender knows them. The transport does not interpret it. */
export const IDENTITY_HEADER = "raft-stores";
/** Names the client whose call a node forwards. */
export const FORWARDED_USER_HEADER = "raft-user";

export interface PeerIdentity {
  readonly id: NodeId;
  readonly clusterId: string;
  readonly incarnation: string;
  readonly advertisedAddress: string;
}

/** HTTP does not preserve leading or trailing white space, control characters, or characters beyond Latin-1. */
const HEADER_SAFE = /^(?!\s)[^\p{Cc}\u0100-\u{10ffff}]+(?<!\s)$/u;

export function clusterHeader(clusterId: string): string {
  return HEADER_SAFE.test(clusterId) ? clusterId : encodeURIComponent(clusterId);
}

export function identityHeaders(identity: PeerIdentity): Record<string, string> {
  return {
    [CLUSTER_HEADER]: clusterHeader(identity.clusterId),
    [FROM_HEADER]: identity.id.toString(),
    [INCARNATION_HEADER]: identity.incarnation,
    [ADDRESS_HEADER]: identity.advertisedAddress,
  };
}

/** Parses a decimal node id between 1 and 2^64 - 1. Returns undefined for anything else. */
export function parseNodeId(text: string): NodeId | undefined {
  return text === "0" ? undefined : parseGroupId(text);
}

/** Returns the log field that names a group. Group 0 has none. */
export function groupField(id: GroupId): { readonly group?: string } {
  return id === 0n ? {} : { group: id.toString() };
}

/** Parses a decimal id below 2^64. Returns undefined for anything else. */
export function parseGroupId(text: string): GroupId | undefined {
  if (!/^(0|[1-9][0-9]{0,19})$/.test(text)) return undefined;
  const id = BigInt(text);
  return id < 2n ** 64n ? id : undefined;
}
