// The routes that a process serves to its peers: Raft messages for all groups, and each group's forwarded calls.

import { toConnectError } from "../../protocol/connect-errors.js";
import type { GroupId } from "../../raft/core/types.js";
import { groupRoutes } from "../../raft/transport/group-calls.js";
import { hostRoutes } from "../../raft/transport/host-service.js";
import { rejectedIdentity, removedSender } from "../../raft/transport/peers/admission.js";
import type { SenderChecksOptions } from "../../raft/transport/peers/sender-checks.js";
import type { OpenUnknownGroup } from "../../raft/transport/peers/unknown-groups.js";
import type { Routes } from "../../rpc/calls/routing.js";
import { roleOf } from "../group-zero.js";
import type { HostProcess } from "../process/host-process.js";
import { takeCommand } from "./command-forwarding.js";
import type { StartedNode } from "./start-node.js";

/** Returns the routes that carry the messages of all groups. @param onUnknownGroup if absent, peers cannot create groups here */
export function peerRoutes(
  host: HostProcess,
  onUnknownGroup?: OpenUnknownGroup,
  onMisaddressed?: SenderChecksOptions["onMisaddressed"],
): Routes {
  const { clock, logger, network } = host;
  const { received, transport } = network;
  return hostRoutes({
    ...senderChecks(host, onUnknownGroup === undefined),
    clock,
    logger,
    received,
    groups: transport.groups,
    onUnknownGroup,
    onMisaddressed,
    limits: host.options.transportLimits,
  });
}

/** Returns the routes for peer calls that name one group. */
export function memberRoutes(
  host: HostProcess,
  group: GroupId,
  { node, inbox, calls, keys }: StartedNode,
): Routes {
  return groupRoutes({
    ...senderChecks(host, roleOf(group).definesCluster),
    inbox,
    received: host.network.received,
    limits: host.options.transportLimits,
    takeCommand: (request, context) => takeCommand(node, calls, request, context),
    keyed: {
      takeCommand: (request, context, tag) => takeCommand(node, calls, request, context, tag),
      resultAt: (index) => keys?.receipts.resultAt(index) ?? "none",
    },
    proposeConfChange: async (change, signal) => {
      try {
        return await node.proposeConfChange(change, { signal });
      } catch (error) {
        throw toConnectError(error, "write", node);
      }
    },
  });
}

/** @param isForGroup0 whether the calls concern group 0 alone. A process that has left it may still be a member of other groups. */
export function senderChecks({ options, network }: HostProcess, isForGroup0: boolean): SenderChecksOptions {
  const { id, clusterId, tls, insecurePeers } = options;
  const { identities, transport, duplicates } = network;
  return {
    id,
    clusterId,
    allowedPeerNames: tls?.peerNames,
    requireTlsOffLoopback: insecurePeers !== true,
    verifyPeer: (from, identityHeader) => {
      const rejection = identities.verifyPeer(from, identityHeader);
      if (rejection === undefined) return undefined;
      network.stopIfLost(rejection);
      if (rejection.kind !== "removed")
        return rejectedIdentity(rejection.problem, identities.identityHeader());
      return isForGroup0 ? removedSender(from, clusterId) : undefined;
    },
    learnAddress: (from, address) => {
      if (identities.isMember(from)) network.advertised.set(from, address);
      transport.learnAddress(from, address);
    },
    observeConnection: (from, connection) => transport.observeConnection(from, connection),
    observeIncarnation: (from, incarnation) => {
      if (duplicates.isNewest(from, incarnation)) transport.observeIncarnation(from, incarnation);
    },
  };
}
