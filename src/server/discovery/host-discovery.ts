// Connects discovery to a process: its folder, its credentials and its listeners.

import { rm } from "node:fs/promises";
import { parseRecords } from "../../protocol/folder-records.js";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import type { Sender } from "../../raft/transport/peers/admission.js";
import { SenderChecks } from "../../raft/transport/peers/sender-checks.js";
import type { Routes } from "../../rpc/calls/routing.js";
import { isSameAddress } from "../../util/same-address.js";
import type { RaftGroup } from "../embedded-node.js";
import { DurableTextFile } from "../files/durable-text-file.js";
import { senderChecks } from "../group/peer-routes.js";
import { advertisedAddress } from "../process/addresses.js";
import { joiningFile } from "../process/host-folder.js";
import type { HostProcess } from "../process/host-process.js";
import { lacksPeerCredentials } from "../security/access-options.js";
import type { MembershipCallsOptions } from "../services/membership/membership-calls.js";
import { requireReachable } from "../services/membership/reachability.js";
import type { PrometheusText } from "../services/monitoring/prometheus-text.js";
import { Discovery } from "./discovery.js";
import { DiscoveryClient, discoveryRoutes } from "./discovery-service.js";
import type { JoinRecord } from "./ports.js";

export interface HostDiscovery {
  readonly routes: Routes;
  /** Receives the sender of a Raft request that was meant for another node at this address. */
  readonly onMisaddressed: (sender: Omit<Sender, "id">) => void;
  readonly writeMetrics: (text: PrometheusText) => void;
  /** Call it once the listeners are open. It runs until the node fails or the process is closed. */
  start(): void;
}

/** Reads the join record. Call the returned function once the node's replica (group 0) is open. @throws a file system error */
export async function prepareDiscovery(
  host: HostProcess,
  addresses: readonly string[],
): Promise<(group: RaftGroup<StateMachine>, membership: MembershipCallsOptions) => HostDiscovery> {
  const record = await openJoinRecord(host);
  return (group, membership) => hostDiscovery(host, group, membership, addresses, record);
}

function hostDiscovery(
  host: HostProcess,
  group: RaftGroup<StateMachine>,
  membership: MembershipCallsOptions,
  addresses: readonly string[],
  record: JoinRecord,
): HostDiscovery {
  const { options, clock, certificates, access, network, cleanup } = host;
  const { node, calls, logger } = group;
  const peers = new DiscoveryClient(options.clusterId, {
    clock,
    limits: options.transportLimits,
    tls: certificates && (() => certificates.peers.clientTls),
    authorization: access.authorization,
  });
  const address = advertisedAddress(options);
  const lacksCredentials = lacksPeerCredentials(options);
  const discovery = new Discovery({
    node,
    address,
    addresses,
    peers,
    lacksCredentials,
    record,
    clock,
    logger,
  });
  const recorded = node.membership.addresses.get(node.id) ?? address;
  if (!isSameAddress(recorded, address)) {
    logger.warn(
      { advertise: address, recorded, needsAction: true },
      "this node advertises another address than its cluster has recorded for it: correct advertise, or run `member update` if it has " +
        "moved. If its folder is a copy, stop it, and make the copy with `snapshot restore --rehearsal`",
    );
  }
  const checks = new SenderChecks(senderChecks(host, true), network.received);
  const reachability = { ...membership, clusterId: options.clusterId };
  return {
    routes: discoveryRoutes({
      node,
      calls,
      discovery,
      logger,
      requirePeer: (context) => checks.requireCluster(context),
      requireReachable: (member, call) => requireReachable([member], reachability, call),
    }),
    onMisaddressed: (sender) => {
      // The request was meant for a node that ran at this address before, so its cluster exists. A sender without a membership
      // (`asOf` is 0) does not count: it is empty itself, and only replies to a message from that earlier node.
      if (sender.address !== "" && parseRecords(sender.identityHeader)?.asOf !== 0n)
        discovery.meetCluster(sender.address);
    },
    writeMetrics: (text) => {
      const help = "1 for each voter that does not respond, and is not in this node's addresses.";
      for (const { id, address } of discovery.silentUnlistedVoters)
        text.gauge("server_unlisted_voter_silent", help, 1, { voter: id.toString(), address });
    },
    start: () => {
      const stop = new AbortController();
      void Promise.race([node.fatal, node.stopped]).then(() => stop.abort());
      const running = discovery.run(stop.signal);
      cleanup.add(async () => {
        stop.abort();
        await Promise.all([peers.close(), running]);
      });
    },
  };
}

async function openJoinRecord({ options, logger }: HostProcess): Promise<JoinRecord> {
  const path = joiningFile(options.dataDir);
  const file = new DurableTextFile(path, logger);
  const record = {
    address: await file.read(),
    async save(address: string): Promise<void> {
      await file.write(address);
      record.address = address;
    },
    async clear(): Promise<void> {
      await rm(path, { force: true });
      record.address = undefined;
    },
  };
  return record;
}
