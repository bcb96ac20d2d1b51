// The routes that a process serves to its peers: Raft messages for all groups, and each group's forwarded calls.

import { DataLossDetected } from "../../node/errors.js";
import type { StateMachine } from "../../node/ports.js";
import type { Routes } from "../../rpc/calls/routing.js";
import { toConnectError } from "../../services/connect-errors.js";
import { groupRoutes } from "../../transport/group-calls.js";
import { hostRoutes } from "../../transport/host-service.js";
import { removedSender } from "../../transport/peers/admission.js";
import type { SenderChecksOptions } from "../../transport/peers/sender-checks.js";
import type { OpenUnknownGroup } from "../../transport/peers/unknown-groups.js";
import type { StartedNode } from "../group/start-node.js";
import type { HostProcess } from "./host-process.js";

/** Returns the routes that carry the messages of all groups. @param onUnknownGroup if absent, peers cannot create groups here */
export function peerRoutes(host: HostProcess, onUnknownGroup?: OpenUnknownGroup): Routes {
  const { clock, logger, network } = host;
  const { received, transport } = network;
  return hostRoutes({
    ...senderChecks(host),
    clock,
    logger,
    received,
    groups: transport.groups,
    onUnknownGroup,
    limits: host.options.transportLimits,
  });
}

/** Returns the routes for peer calls that name one group. */
export function memberRoutes<M extends StateMachine>(
  host: HostProcess,
  { node, inbox, stateCalls }: StartedNode<M>,
): Routes {
  return groupRoutes({
    ...senderChecks(host),
    inbox,
    received: host.network.received,
    limits: host.options.transportLimits,
    takeCommand: (request, context) => stateCalls.take(request, context),
    proposeConfChange: async (change, signal) => {
      try {
        return await node.proposeConfChange(change, { signal });
      } catch (error) {
        throw toConnectError(error, "write", node);
      }
    },
  });
}

function senderChecks({ options, network, fail, clock }: HostProcess): SenderChecksOptions {
  const { id, clusterId, tls, insecurePeers } = options;
  const { identities, transport, duplicates } = network;
  return {
    id,
    clusterId,
    allowedPeerNames: tls?.peerNames,
    requireTlsOffLoopback: insecurePeers !== true,
    verifyPeer: (from, identityHeader) => {
      const rejection = identities.verifyPeer(from, identityHeader);
      if (rejection?.kind === "dataLoss") fail(new DataLossDetected(id, rejection.problem));
      return rejection?.kind === "removed" ? removedSender(from, clusterId) : rejection?.problem;
    },
    learnAddress: (from, address) => {
      if (identities.isMember(from)) network.advertised.set(from, { address, atMs: clock.nowMs() });
      transport.learnAddress(from, address);
    },
    observeConnection: (from, connection) => transport.observeConnection(from, connection),
    observeIncarnation: (from, incarnation) => {
      if (duplicates.isNewest(from, incarnation)) transport.observeIncarnation(from, incarnation);
    },
  };
}
