// Verifies the sender of a request before the node sees it, and passes on the sender's address, incarnation and connection.

import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import { connectionKey } from "../../../rpc/connection.js";
import type { NodeId } from "../../core/types.js";
import type { PeerInbox } from "../../runtime/ports/transport.js";
import type { InboundConnection } from "../liveness/crash-detector.js";
import type { ReceivedMetrics } from "../transport-metrics.js";
import {
  type ConnectionRules,
  checkCluster,
  checkConnection,
  claimsOf,
  identifySender,
  isMisaddressed,
  requireMember,
  type Sender,
} from "./admission.js";

export interface SenderChecksOptions extends ConnectionRules {
  readonly id: NodeId;
  readonly clusterId: string;
  /**
   * Checks the sender's `identityHeader`, which is empty if it sent none. Returns undefined to accept the request, or a reason to
   * reject it. A returned ConnectError is sent to the peer unchanged.
   */
  readonly verifyPeer?:
    | ((id: NodeId, identityHeader: string) => string | ConnectError | undefined)
    | undefined;
  /** Receives the address that an admitted sender advertises. @hidden */
  readonly learnAddress?: ((id: NodeId, address: string) => void) | undefined;
  /** @internal Receives the sender of a request that is rejected because it is meant for another node id. */
  readonly onMisaddressed?: ((sender: Omit<Sender, "id">) => void) | undefined;
  /** Receives the incarnation of an admitted sender. @hidden */
  readonly observeIncarnation?: ((id: NodeId, incarnation: string) => void) | undefined;
  /** Receives the connection of every admitted request. Fast failover needs the transport's function of this name here. */
  readonly observeConnection?: ((id: NodeId, connection: InboundConnection) => void) | undefined;
}

export class SenderChecks {
  constructor(
    private readonly options: SenderChecksOptions,
    private readonly received: ReceivedMetrics,
  ) {}

  /**
   * Checks the connection and the headers, which all envelopes of a stream share.
   * @throws ConnectError
   */
  identify({ requestHeader, values }: HandlerContext): Sender {
    try {
      checkConnection(values.get(connectionKey), this.options);
      return identifySender(requestHeader, this.options.clusterId, this.options.id);
    } catch (error) {
      this.received.refuse(error);
      if (isMisaddressed(error)) this.options.onMisaddressed?.(claimsOf(requestHeader));
      throw error;
    }
  }

  /**
   * Checks the sender against what this node knows now.
   * @param inbox the inbox of the request's group. Undefined if the request is for several groups or none
   * @throws ConnectError
   */
  admit(
    context: HandlerContext,
    inbox: PeerInbox | undefined,
    sender: Sender = this.identify(context),
  ): Sender {
    const { clusterId, verifyPeer, learnAddress, observeIncarnation } = this.options;
    try {
      const problem = verifyPeer?.(sender.id, sender.identityHeader);
      if (typeof problem === "string") throw new ConnectError(problem, Code.PermissionDenied);
      if (problem !== undefined) throw problem;
      // This comes last, because a node of another cluster would believe that it was removed from its own.
      if (inbox !== undefined) requireMember(sender.id, inbox, clusterId);
    } catch (error) {
      this.received.refuse(error);
      throw error;
    }
    if (sender.incarnation !== "") observeIncarnation?.(sender.id, sender.incarnation);
    if (sender.address !== "") learnAddress?.(sender.id, sender.address);
    this.options.observeConnection?.(sender.id, context.values.get(connectionKey));
    return sender;
  }

  /**
   * Checks a request that needs no sender id.
   * @throws ConnectError
   */
  requireCluster({ requestHeader, values }: HandlerContext): void {
    checkConnection(values.get(connectionKey), this.options);
    checkCluster(requestHeader, this.options.clusterId);
  }
}
