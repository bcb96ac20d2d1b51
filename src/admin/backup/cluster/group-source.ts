// Lists the groups of a running cluster and downloads their backups, over one connection to each process.

import { createClient } from "@connectrpc/connect";
import { parseEndpoints } from "../../../client/endpoints.js";
import { RaftHostService } from "../../../gen/raftnode/host_pb.js";
import { deletedGroups } from "../../../protocol/host-reports.js";
import type { NodeId } from "../../../raft/core/types.js";
import { adviceOf, remedy } from "../../../raft/remedies/remedy.js";
import type { PeerDialer } from "../../../rpc/dialing/peer-dialer.js";
import { PlacementClient } from "../../../store/client/client.js";
import { delay } from "../../../util/delay.js";
import { isSameAddress } from "../../../util/same-address.js";
import { systemClock } from "../../../util/system-clock.js";
import { problemOf } from "../../hosts/survey.js";
import { tunnelsOf } from "../../hosts/tunnels.js";
import { BackupError, usage } from "../backup-error.js";
import { DEFAULT_DEADLINE_MS, type SaveBackupOptions, saveBackup } from "../backups.js";
import { type ClusterAccess, surveyCluster, withConnections } from "./cluster-access.js";
import { silentIn } from "./hidden-groups.js";
import { type GroupListing, type GroupSource, openingGroups } from "./save-groups.js";

type SourceOptions = Pick<SaveBackupOptions, "endpoint" | "signal">;

const POLL_MS = 100;

export function withGroupSource<T>(
  cluster: ClusterAccess,
  options: SourceOptions,
  work: (source: GroupSource) => Promise<T>,
): Promise<T> {
  return withConnections(cluster, async (dialer) => work(groupSource(dialer, cluster, options)));
}

function groupSource(
  shared: PeerDialer,
  cluster: ClusterAccess,
  { endpoint, signal }: SourceOptions,
): GroupSource {
  const endpoints = endpoint === undefined ? parseEndpoints(cluster.endpoints) : [endpoint];
  const { deadlineMs = DEFAULT_DEADLINE_MS } = cluster;
  const addresses = new Map<NodeId, string>();
  let tunnels: ReadonlyMap<NodeId, string> | undefined;
  /** The listed cluster's id. From here, the members' addresses may lead to another one. */
  let ownId: string | undefined;

  const listNow = async (): Promise<GroupListing> => {
    const { clusterId, survey } = await surveyCluster(shared, endpoints, "all", deadlineMs);
    ownId = clusterId;
    const responding = survey.processes.filter(({ metrics }) => metrics !== undefined);
    tunnels = await tunnelsOf(shared, survey, deadlineMs);
    for (const { id, address } of responding) addresses.set(id, tunnels?.get(id) ?? address);
    const deleted = deletedGroups(survey.directory?.deletions);
    if (endpoint === undefined) return { clusterId, replicas: survey.groups, deleted, ...silentIn(survey) };
    const only = responding.find(({ id }) => isSameAddress(addresses.get(id), endpoint));
    if (only === undefined) throw usage(`no node has the address ${endpoint} in its groups`);
    const replicas = survey.groups.filter(({ processId }) => processId === only.id);
    return { clusterId, replicas, deleted, unreachable: [], unreachableEndpoints: [], mayHideGroup: false };
  };

  const list = async (): Promise<GroupListing> => {
    const untilMs = systemClock.nowMs() + deadlineMs;
    for (;;) {
      const listing = await listNow();
      if (openingGroups(listing.replicas).length === 0 || systemClock.nowMs() >= untilMs) return listing;
      await delay(systemClock, POLL_MS, signal);
    }
  };

  const save: GroupSource["save"] = async (group, replicas, file) => {
    const members = replicas.flatMap(({ processId }) => (tunnels ?? addresses).get(processId) ?? []);
    const advice = tunnels === undefined ? "" : ` here: ${adviceOf(remedy("reachMembers"))}`;
    if (members.length === 0)
      throw new BackupError("unreachable", `no node with a replica responds${advice}`);
    // Closing the client must not close the shared connections.
    const dialer = { ...shared, close: async () => {} };
    const client = new PlacementClient({ endpoints: members, clusterId: ownId, group, deadlineMs, dialer });
    try {
      if (endpoint === undefined) await awaitLeader(client, deadlineMs, signal);
      // Each group would otherwise wait for its leader's address until the deadline.
      const source = tunnels === undefined ? endpoint : members[0];
      await saveBackup(client, file, {
        endpoint: source,
        allowStale: endpoint !== undefined,
        overwrite: true,
        signal,
      });
    } finally {
      await client.close();
    }
  };

  const wasDeleted: GroupSource["wasDeleted"] = async (clusterId, group, processes) => {
    const probes = processes.map(async (processId) => {
      const address = addresses.get(processId);
      if (address === undefined) return undefined;
      return createClient(RaftHostService, shared.dial(address))
        .probeGroup({ recipient: { clusterId, processId }, group }, { timeoutMs: deadlineMs })
        .catch((error: unknown) => {
          throw new BackupError("unreachable", problemOf(error, address));
        });
    });
    const found = (await Promise.all(probes)).filter((probe) => probe?.exists);
    return found.length > 0 && found.every((probe) => probe?.deleted);
  };

  return { list, save, wasDeleted };
}

/** A group that has just been created, or has just lost its leader, needs a moment to elect one. */
async function awaitLeader(
  client: PlacementClient,
  deadlineMs: number,
  signal: AbortSignal | undefined,
): Promise<void> {
  const untilMs = systemClock.nowMs() + deadlineMs;
  while ((await client.leader({ signal })).id === undefined && systemClock.nowMs() < untilMs)
    await delay(systemClock, POLL_MS, signal);
}
