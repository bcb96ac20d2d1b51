// Decides which senders this node accepts: they must be in the same cluster, identify themselves and not be this node. The checks
// use headers, and run before the body is decoded.

import { Code, ConnectError } from "@connectrpc/connect";
import { ErrorDetailSchema } from "../../../gen/raftnode/common_pb.js";
import { NodeIdentitySchema } from "../../../gen/raftnode/metrics_pb.js";
import { type Connection, connectionKey, isLoopback } from "../../../rpc/connection.js";
import { isAddress } from "../../../rpc/dialing/address.js";
import type { NodeId } from "../../core/types.js";
import type { PeerInbox } from "../../runtime/ports/transport.js";
import {
  ADDRESS_HEADER,
  CLUSTER_HEADER,
  clusterHeader,
  FROM_HEADER,
  IDENTITY_HEADER,
  INCARNATION_HEADER,
  parseNodeId,
  TO_HEADER,
} from "../headers.js";
import type { EnvelopeErrorCode } from "../wire/envelope.js";

export interface Sender {
  readonly id: NodeId;
  /** Empty if the sender did not send it. */
  readonly incarnation: string;
  /** Empty if the sender did not send a valid one. */
  readonly address: string;
  /** Empty if the sender did not send it. */
  readonly identityHeader: string;
}

export interface ConnectionRules {
  readonly allowedPeerNames?: readonly string[] | undefined;
  readonly requireTlsOffLoopback?: boolean | undefined;
}

/** @throws ConnectError `PermissionDenied` if peers may not use this connection. */
export function checkConnection(connection: Connection, rules: ConnectionRules): void {
  const { allowedPeerNames, requireTlsOffLoopback = true } = rules;
  if (requireTlsOffLoopback && !connection.isEncrypted && !isLoopback(connection.remoteAddress)) {
    throw new ConnectError(
      connection === connectionKey.defaultValue
        ? "the peer's connection is unknown: pass `contextValues: raftContextValues` to the server's Connect adapter"
        : "peers on other hosts must use TLS: give every node certificates, or allow unencrypted peers on a network that you trust",
      Code.PermissionDenied,
    );
  }
  if (allowedPeerNames === undefined) return;
  if (connection.certificateNames.some((name) => allowedPeerNames.includes(name))) return;
  const presented = connection.certificateNames.map((name) => JSON.stringify(name)).join(", ");
  throw new ConnectError(
    "the certificate of a peer must contain one of the allowed names; " +
      `${presented === "" ? "none was presented" : `this one holds ${presented}`}`,
    Code.PermissionDenied,
  );
}

/** @throws ConnectError `InvalidArgument` or `PermissionDenied` when the request is not for this cluster. */
export function checkCluster(headers: Headers, clusterId: string): void {
  const claimed = headers.get(CLUSTER_HEADER);
  if (claimed === null || claimed === "") {
    throw new ConnectError(
      `the header ${CLUSTER_HEADER} is missing: every request of one node to another names its cluster`,
      Code.InvalidArgument,
    );
  }
  if (claimed !== clusterHeader(clusterId)) {
    throw new ConnectError(
      `this node belongs to cluster ${JSON.stringify(clusterId)}, the request to ${JSON.stringify(claimed)}: check the cluster id and the addresses of the sender`,
      Code.PermissionDenied,
    );
  }
}

const REMOVED_REASON = "notMember";

/** The error for a sender that was removed. If it was down at the time, this is the only way for it to find out. */
export function removedSender(id: NodeId, clusterId: string): ConnectError {
  // This node cannot know whether the sender has other groups, so it gives no advice.
  const message = `node ${id} was removed from this group of cluster ${JSON.stringify(clusterId)}`;
  const detail = { desc: ErrorDetailSchema, value: { reason: REMOVED_REASON } };
  return new ConnectError(message, Code.PermissionDenied, undefined, [detail]);
}

/** Whether a peer has responded that this node was removed. */
export function isRemovedError(error: unknown): boolean {
  return (
    error instanceof ConnectError &&
    error.code === Code.PermissionDenied &&
    reasonOf(error) === REMOVED_REASON
  );
}

/** The error for a sender whose identity header is rejected. It carries this node's own, because this node may be unable to call. */
export function rejectedIdentity(problem: string, identityHeader: string): ConnectError {
  const detail = { desc: NodeIdentitySchema, value: { folders: identityHeader } };
  return new ConnectError(problem, Code.PermissionDenied, undefined, [detail]);
}

/** Returns the identity header of a peer that has responded with `rejectedIdentity`. */
export function identityOfRejecter(error: unknown): string | undefined {
  return error instanceof ConnectError ? error.findDetails(NodeIdentitySchema)[0]?.folders : undefined;
}

const WRONG_RECIPIENT_REASON: EnvelopeErrorCode = "wrongRecipient";

/** Whether a request was meant for another node of this cluster id. */
export function isMisaddressed(error: unknown): boolean {
  return error instanceof ConnectError && reasonOf(error) === WRONG_RECIPIENT_REASON;
}

/**
 * Whether a rejection may come from someone else than the intended peer: another node, another cluster or another service. A peer
 * that refuses this node's credentials looks the same, and accepts nothing on that connection either.
 */
export function isWrongParty(error: unknown, rejected: "envelope" | "group"): boolean {
  if (!(error instanceof ConnectError)) return false;
  if (isMisaddressed(error)) return true;
  if (rejected === "group") return false;
  if (error.code === Code.InvalidArgument) return reasonOf(error) === undefined;
  return NOT_A_PEER.has(error.code) && !isRemovedError(error);
}

const NOT_A_PEER: ReadonlySet<Code> = new Set([
  Code.Unauthenticated,
  Code.PermissionDenied,
  Code.Unimplemented,
  Code.Unknown,
]);

function reasonOf(error: ConnectError): string | undefined {
  return error.findDetails(ErrorDetailSchema)[0]?.reason;
}

/**
 * Returns the sender of a request.
 * @throws ConnectError `InvalidArgument` or `PermissionDenied`; the node is unaffected.
 */
export function identifySender(headers: Headers, clusterId: string, self: NodeId): Sender {
  checkCluster(headers, clusterId);
  const claimed = headers.get(FROM_HEADER);
  const id = claimed === null ? undefined : parseNodeId(claimed);
  if (id === undefined) {
    throw new ConnectError(
      `the header ${FROM_HEADER} must be the sender's node id in decimal, ${claimed === null ? "but is missing" : `not ${JSON.stringify(claimed)}`}`,
      Code.InvalidArgument,
    );
  }
  if (id === self) {
    throw new ConnectError(
      `the request is from node ${id}, but this is node ${id}: two nodes run with one id, or the sender's address for a peer points back to itself`,
      Code.InvalidArgument,
    );
  }
  const to = parseNodeId(headers.get(TO_HEADER) ?? "") ?? self;
  if (to !== self) {
    throw new ConnectError(
      `the request is addressed to node ${to}, but this is node ${self}: check the addresses in the membership, and where their names lead`,
      Code.InvalidArgument,
      undefined,
      [{ desc: ErrorDetailSchema, value: { reason: WRONG_RECIPIENT_REASON } }],
    );
  }
  return { id, ...claimsOf(headers) };
}

/** Returns what a sender says about itself besides its id. */
export function claimsOf(headers: Headers): Omit<Sender, "id"> {
  const address = headers.get(ADDRESS_HEADER) ?? "";
  return {
    incarnation: headers.get(INCARNATION_HEADER) ?? "",
    address: isAddress(address) ? address : "",
    identityHeader: headers.get(IDENTITY_HEADER) ?? "",
  };
}

/**
 * Checks that a group accepts the sender.
 * @throws ConnectError `PermissionDenied` or `Unavailable`
 */
export function requireMember(id: NodeId, inbox: PeerInbox, clusterId: string): void {
  if (inbox.admits(id)) return;
  if (inbox.isClosed === true) throw new ConnectError("this node has stopped", Code.Unavailable);
  if (inbox.hasRemoved?.(id) === true) throw removedSender(id, clusterId);
  throw new ConnectError(
    `node ${id} is not a member of cluster ${JSON.stringify(clusterId)}: it was removed, or has to be added first (AddLearner)`,
    Code.PermissionDenied,
  );
}
