// Lists the groups of a running cluster and downloads their backups, over one connection to each process.

import { surveyHosts } from "../../admin/hosts/survey.js";
import type { NodeId } from "../../core/types.js";
import { systemClock } from "../../node/loop/system-clock.js";
import { newConnections } from "../../placement/client/channel.js";
import { PlacementClient } from "../../placement/client/client.js";
import type { PlacementClientOptions } from "../../placement/client/options.js";
import { parseEndpoints } from "../../placement/config.js";
import type { PeerDialer } from "../../services/leader/forwarding.js";
import { delay } from "../../util/delay.js";
import { isSameAddress } from "../../util/same-address.js";
import { messageOf } from "../../util/thrown.js";
import { BackupError } from "../backup-error.js";
import { type SaveBackupOptions, saveBackup } from "../backups.js";
import { probeGroup } from "./probe-group.js";
import { type GroupListing, type GroupSource, openingGroups } from "./save-groups.js";

/** The addresses and credentials with which to reach the processes of a cluster. `deadlineMs` does not limit transfers. */
export type ClusterAccess = Pick<PlacementClientOptions, "endpoints" | "tls" | "token" | "deadlineMs">;

const DEFAULT_DEADLINE_MS = 5_000;
const POLL_MS = 100;

export async function withGroupSource<T>(
  cluster: ClusterAccess,
  { endpoint, signal }: Pick<SaveBackupOptions, "endpoint" | "signal">,
  work: (source: GroupSource) => Promise<T>,
): Promise<T> {
  const endpoints = endpoint === undefined ? parseEndpoints(cluster.endpoints) : [endpoint];
  const { deadlineMs = DEFAULT_DEADLINE_MS } = cluster;
  const connections = newConnections(cluster);
  const shared: PeerDialer = {
    dial: (address) => connections.dial(address),
    neverSent: (error) => connections.neverSent(error),
  };
  const addresses = new Map<NodeId, string>();

  let recipientCluster = "";

  const listNow = async (): Promise<GroupListing> => {
    const survey = await surveyHosts(shared, endpoints, "all", deadlineMs).catch((error: unknown) => {
      throw new BackupError("unreachable", messageOf(error));
    });
    const responding =
      "failures" in survey ? [] : survey.processes.filter(({ metrics }) => metrics !== undefined);
    const [clusterId, ...others] = new Set(responding.map(({ metrics }) => metrics?.clusterId));
    if ("failures" in survey || clusterId === undefined)
      throw new BackupError("unreachable", `no process with many groups responds at ${endpoints.join(", ")}`);
    if (others.length > 0)
      throw new BackupError("usage", "the endpoints belong to different clusters: name only one");
    for (const { id, address } of responding) addresses.set(id, address);
    recipientCluster = clusterId;
    if (endpoint === undefined) {
      const unreachable = survey.processes.flatMap(({ id, metrics }) =>
        metrics === undefined && id !== 0n ? id : [],
      );
      return { clusterId, replicas: survey.groups, unreachable };
    }
    const only = responding.find(({ address }) => isSameAddress(address, endpoint));
    if (only === undefined)
      throw new BackupError("usage", `no process has the address ${endpoint} in its groups`);
    return {
      clusterId,
      replicas: survey.groups.filter(({ processId }) => processId === only.id),
      unreachable: [],
    };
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
    const members = replicas.flatMap(({ processId }) => addresses.get(processId) ?? []);
    if (members.length === 0) throw new BackupError("unreachable", "no process with a replica responds");
    // Closing the client must not close the shared connections.
    const dialer = { ...shared, close: async () => {} };
    const client = new PlacementClient({ endpoints: members, group, deadlineMs, dialer });
    try {
      if (endpoint === undefined) await awaitLeader(client, deadlineMs, signal);
      await saveBackup(client, file, { endpoint, signal });
    } finally {
      await client.close();
    }
  };

  const wasDeleted: GroupSource["wasDeleted"] = async (group, processes) => {
    const probes = processes.map(async (processId) => {
      const address = addresses.get(processId);
      if (address === undefined) return undefined;
      const recipient = { clusterId: recipientCluster, processId };
      return probeGroup(shared, address, { recipient, group }, deadlineMs);
    });
    const found = (await Promise.all(probes)).filter((probe) => probe?.exists);
    return found.length > 0 && found.every((probe) => probe?.deleted);
  };

  return work({ list, save, wasDeleted }).finally(() => connections.close());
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
