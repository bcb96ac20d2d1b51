// The headers under which nodes of one cluster know each other.

import type { GroupId, NodeId } from "../core/types.js";
import { GROUP_HEADER, parseGroupId } from "../rpc/calls/group-header.js";

export { GROUP_HEADER, parseGroupId };

export const CLUSTER_HEADER = "raft-cluster-id";
export const FROM_HEADER = "raft-from";
/** Chosen anew at every start of a process: a new one means that its old sessions are dead. */
export const INCARNATION_HEADER = "raft-incarnation";
/** Where the sender is reached. Used only while the membership does not name the sender. */
export const ADDRESS_HEADER = "raft-address";
/** What the sender knows of the members' data folders. Means nothing to the transport. */
export const IDENTITY_HEADER = "raft-stores";

export interface PeerIdentity {
  readonly id: NodeId;
  readonly clusterId: string;
  readonly incarnation: string;
  readonly advertisedAddress: string;
}

/** White space at the ends, control characters and letters beyond Latin-1 would not arrive as they are. */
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

/** A node id in decimal, above 0 and below 2^64; undefined for anything else. */
export function parseNodeId(text: string): NodeId | undefined {
  return text === "0" ? undefined : parseGroupId(text);
}

/** By which log lines name a group, where there are several. */
export function groupField(id: GroupId): { readonly group?: string } {
  return id === 0n ? {} : { group: id.toString() };
}

const ADDRESS = /^(?:\[[0-9A-Fa-f:.]{2,64}\]|[A-Za-z0-9]([A-Za-z0-9._-]{0,251}[A-Za-z0-9])?):([0-9]{1,5})$/;

/** Whether a text is `host:port` (IPv6 in brackets). Guards URLs that are made from it. */
export function isAddress(text: string): boolean {
  const match = ADDRESS.exec(text);
  if (match === null) return false;
  const port = Number(match[2]);
  return port > 0 && port < 65_536;
}

/** See `PeerTransport.addressProblem`. */
export function addressProblem(text: string): string | undefined {
  return isAddress(text)
    ? undefined
    : `${JSON.stringify(text)} is not host:port, as in 127.0.0.1:7001 or [::1]:7001`;
}
