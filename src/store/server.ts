// A node of the placement center: the key-value store on an embedded raft node, with its services.

import type { ConnectRouter } from "@connectrpc/connect";
import type { HostAndPort } from "../rpc/dialing/address.js";
import type { EmbeddedNode, RaftGroup } from "../server/embedded-node.js";
import { consoleFiles } from "../server/http/console-files.js";
import type { WithAddresses } from "../server/process/address-list.js";
import { clientsAddressAt } from "../server/process/addresses.js";
import { findStartProblems } from "../server/process/host-process.js";
import { embedRaftNode } from "../start/embed-raft-node.js";
import { memoryShare } from "../util/memory-limit.js";
import { systemClock } from "../util/system-clock.js";
import {
  type AnyPlacementConfig,
  type CheckedPlacementConfig,
  checkPlacementConfig,
  type PlacementConfig,
} from "./config.js";
import { etcdRefusal } from "./etcd/etcd-errors.js";
import { ETCD_GATEWAY } from "./etcd/etcd-gateway.js";
import { EtcdCallMetrics, writeEtcdMetrics } from "./etcd/etcd-metrics.js";
import { ETCD_SERVICES, etcdRoutes } from "./etcd/etcd-routes.js";
import { filterWatchRequest } from "./etcd/etcd-watch.js";
import { startAutoCompaction } from "./kv/history/kv-auto-compaction.js";
import { kvKeyUses } from "./kv/kv-key-uses.js";
import { commandLimitBytes } from "./kv/kv-limits.js";
import { kvMetrics } from "./kv/kv-metrics.js";
import { KvStateMachine } from "./kv/kv-state-machine.js";
import { KvWriter } from "./kv/kv-writer.js";
import { kvRoutes } from "./kv/service/kv-service.js";
import { defaultMemberName, maintainMemberRecords } from "./member-records.js";
import { storeUsers } from "./users/store-users.js";

const MIB = 1024 * 1024;

/** A running placement center node, as returned by `startPlacementCenter`. */
export interface PlacementCenter extends AsyncDisposable {
  readonly node: EmbeddedNode<KvStateMachine>["node"];
  readonly store: KvStateMachine;
  /** The address on which the node listens for peers and clients. */
  readonly address: HostAndPort;
  readonly httpAddress: HostAndPort | undefined;
  readonly etcdAddress: HostAndPort | undefined;
  readonly probesAddress: HostAndPort | undefined;
  /** Resolves when the node has failed permanently. It acknowledges nothing after that, and the process should exit. */
  readonly fatal: Promise<Error>;
  /** Reloads the certificates now, which also happens automatically every few seconds. Resolves with whether they changed. */
  reloadTls(): Promise<boolean>;
  /** Reloads the tokens now, which also happens automatically every few seconds. Resolves with whether they changed. */
  reloadAccess(): Promise<boolean>;
  /** Transfers leadership, lets calls in flight finish, and closes the files. `await using` calls this method. */
  close(): Promise<void>;
  /** The same as `close`. */
  stop(): Promise<void>;
}

/**
 * Returns the problems that would keep a node from starting: bad certificates or tokens, and addresses that require them. It
 * opens neither the listeners nor the data folder.
 */
export function findPlacementProblems(config: AnyPlacementConfig): Promise<readonly unknown[]> {
  const checked = checkPlacementConfig(config);
  const options = { ...checked, clients: checked.etcd };
  if (checked.id === undefined) return findStartProblems(options, checked.addresses.length !== 1);
  const advertise = checked.advertise ?? checked.members.get(checked.id);
  return findStartProblems({ ...options, advertise }, checked.members.size !== 1);
}

/**
 * Starts a placement center node. Its data folder holds `log`, `snapshots` and `kv`.
 * @throws PlacementConfigInvalid, TlsConfigInvalid, AccessConfigInvalid, ListenError or StorageFault, with a message for
 *   operators. Nothing is left running.
 */
export async function startPlacementCenter(
  config: PlacementConfig | WithAddresses<PlacementConfig>,
): Promise<PlacementCenter> {
  const checked = checkPlacementConfig(config);
  const {
    limits,
    space,
    etcd,
    advertiseEtcd,
    name,
    etcdMetrics,
    autoCompaction,
    watchProgressIntervalMs: _,
    ...common
  } = checked;
  const { logger } = common;
  const maxCommandBytes = commandLimitBytes(limits.maxValueBytes);
  const etcdCalls = etcdMetrics === true ? new EtcdCallMetrics(ETCD_SERVICES) : undefined;
  const embedded = await embedRaftNode({
    ...common,
    clients: etcd,
    advertiseClients: advertiseEtcd,
    stateDir: "kv",
    log: space && { space },
    stateMachine: (dir) =>
      KvStateMachine.open({
        dir,
        logger,
        maxUnflushedBytes: memoryShare(1 / 32, 64 * MIB),
        flushBytes: memoryShare(1 / 128, 8 * MIB),
        history: { maxRevisions: limits.historyRevisions, maxBytes: limits.historyBytes },
      }),
    prometheus: (machine, context) => (text) => {
      kvMetrics(machine)(text);
      if (etcdCalls === undefined) return;
      writeEtcdMetrics(text, context);
      etcdCalls.write(text);
    },
    gateway: { ...ETCD_GATEWAY, files: consoleFiles("store", common.console) },
    storeRules: ({ leases, auth }) => ({
      keyUses: kvKeyUses(leases),
      translateError: etcdRefusal,
      filterRequest: filterWatchRequest,
      users: storeUsers({ auth, leases }),
    }),
    routes: (context) => storeRoutes(checked, context, maxCommandBytes, etcdCalls),
    nodeLimits: {
      maxProposalBytes: maxCommandBytes,
      defaultDeadlineMs: limits.defaultDeadlineMs,
    },
    callBudget: { defaultDeadlineMs: limits.defaultDeadlineMs },
  });
  const addresses = { clients: embedded.clientsAddress, advertiseClients: advertiseEtcd };
  maintainMemberRecords({
    ...embedded,
    clock: systemClock,
    profileAt: (address) => ({
      name: name ?? defaultMemberName(embedded.node.id),
      clientAddress: clientsAddressAt(address, addresses) ?? "",
    }),
  });
  return {
    node: embedded.node,
    store: embedded.stateMachine,
    address: embedded.address,
    httpAddress: embedded.httpAddress,
    etcdAddress: embedded.clientsAddress,
    probesAddress: embedded.probesAddress,
    fatal: embedded.node.fatal,
    reloadTls: () => embedded.reloadTls(),
    reloadAccess: () => embedded.reloadAccess(),
    close: () => embedded.close(),
    stop: () => embedded.close(),
    [Symbol.asyncDispose]: () => embedded.close(),
  };
}

/** Builds the routes of the store's own API and of etcd's API, which share one writer. */
function storeRoutes(
  { limits, tls, autoCompaction, watchProgressIntervalMs, logger }: CheckedPlacementConfig,
  { stateMachine: machine, formats, ...context }: RaftGroup<KvStateMachine>,
  maxCommandBytes: number,
  etcdCalls: EtcdCallMetrics | undefined,
): (router: ConnectRouter) => void {
  const { node } = context;
  const clock = systemClock;
  const { auth, leases } = machine;
  // Users that exist may be enabled by a command that is still in flight.
  const isInUse = (): boolean => context.tokens() !== undefined || auth.state.users.length > 0;
  const access = { auth, leases, isInUse, identify: context.identify };
  const writer = new KvWriter({ node, machine, formats, access });
  if (autoCompaction !== undefined) {
    startAutoCompaction({ retention: autoCompaction, node, machine, writer, clock, logger });
  }
  const { maxValueBytes } = limits;
  const scheme = tls === undefined ? "http" : "https";
  const parts = { ...context, machine, writer, maxValueBytes, maxCommandBytes, clock, scheme } as const;
  const mounts = [
    kvRoutes(parts),
    etcdRoutes({ ...parts, watchProgressIntervalMs }, etcdCalls && { observe: etcdCalls.observe }),
  ];
  return (router) => {
    for (const mount of mounts) mount(router);
  };
}
