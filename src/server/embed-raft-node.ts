// Starts a node from a state machine and a data folder. The process runs a single group, group 0.

import type { Machine } from "../machine/machine.js";
import { plainOptions } from "../raft/core/plain-options.js";
import { invalid } from "../raft/runtime/errors.js";
import { isMember, type Membership, wasRemoved } from "../raft/runtime/membership/membership.js";
import type { StateMachine } from "../raft/runtime/ports/state-machine.js";
import { DEFAULT_LOGGER } from "../raft/shared/default-logger.js";
import type { Logger } from "../util/logger.js";
import { AddressLogger } from "./discovery/address-logger.js";
import { type HostDiscovery, prepareDiscovery } from "./discovery/host-discovery.js";
import { EMBED_OPTION_NAMES, type EmbedMachineOptions, type EmbedOptions } from "./embed-options.js";
import type { EmbeddedNode, RunningProcess } from "./embedded-node.js";
import { metricsPage } from "./group/group-metrics.js";
import type { GroupPlan } from "./group/group-startup.js";
import { chooseKind } from "./group/kinds/choose-kind.js";
import type { MachineGroup } from "./group/machine-group.js";
import { peerRoutes } from "./group/peer-routes.js";
import { GROUP_ZERO } from "./group-zero.js";
import { HostedGroups } from "./host/groups/hosted-groups.js";
import { consoleFiles } from "./http/console-files.js";
import { operatorHandler, pagesOf } from "./http/operator-http.js";
import { newNodeId, readAddressList, usesAddresses, type WithAddresses } from "./process/address-list.js";
import { type HostProcess, prepareProcess, reloads } from "./process/host-process.js";
import { openListeners } from "./process/listeners.js";
import { checkNodeOptions, type MemberList } from "./process/node-options.js";
import { statusPage } from "./services/monitoring/operator-pages.js";
import { withoutData } from "./services/monitoring/without-data.js";

const CALLS_PER_ELECTION_TIMEOUT = 4;

/** A running node with a typed machine. Write its type as `EmbeddedReplica<typeof machine>`. */
export interface EmbeddedReplica<M extends Machine = Machine> extends MachineGroup<M>, RunningProcess {}

/**
 * Starts a node that replicates a machine from `defineDatabase`, `defineMachine` or `defineDurableMachine`.
 * @throws RaftNodeError `invalidArgument` for an invalid option, TlsConfigInvalid, AccessConfigInvalid, ListenError, NodeRemoved, or
 *   StorageFault if the folder is damaged, in use or belongs to another node. Nothing is left open.
 */
export function embedRaftNode<M extends Machine>(
  options: EmbedMachineOptions<M> | WithAddresses<EmbedMachineOptions<M>>,
): Promise<EmbeddedReplica<M>>;
/**
 * Starts a node with a state machine that works on bytes. If it fails, nothing is left open, and the error's message is written
 * for operators.
 * @throws RaftNodeError `invalidArgument` for an invalid option
 * @throws TlsConfigInvalid if certificates are invalid, or required but missing
 * @throws AccessConfigInvalid if tokens are invalid, or required but missing
 * @throws ListenError if an address cannot be bound
 * @throws NodeRemoved if this node was removed from the group
 * @throws DataLossDetected if an earlier run has found that the folder lacks data
 * @throws StorageFault if the folder is damaged, in use, or belongs to another node or cluster
 * @throws any error that `stateMachine` throws
 */
export function embedRaftNode<M extends StateMachine>(
  options: EmbedOptions<M> | WithAddresses<EmbedOptions<M>>,
): Promise<EmbeddedNode<M>>;
/**
 * Combines the other two signatures. TypeScript 7 explains a wrong call only by the last one, which must therefore fit both kinds of
 * machine. For `Parameters` and `ReturnType`, it is that of a state machine that works on bytes.
 */
export function embedRaftNode<M extends StateMachine, Typed = unknown>(
  options: [Typed] extends [Machine]
    ? { readonly machine: Typed } & (EmbedMachineOptions<Typed> | WithAddresses<EmbedMachineOptions<Typed>>)
    : EmbedOptions<M> | WithAddresses<EmbedOptions<M>>,
): Promise<[Typed] extends [Machine] ? EmbeddedReplica<Typed> : EmbeddedNode<M>>;
export async function embedRaftNode<M extends StateMachine>(
  given:
    | EmbedOptions<M>
    | EmbedMachineOptions<Machine>
    | WithAddresses<EmbedOptions<M>>
    | WithAddresses<EmbedMachineOptions<Machine>>,
): Promise<EmbeddedNode<M>> {
  const list = usesAddresses(given) ? readAddressList(given, invalid) : undefined;
  const plain = plainOptions(given, EMBED_OPTION_NAMES);
  if (list !== undefined)
    Object.assign(plain, {
      id: newNodeId(),
      advertise: list.advertise,
      listen: plain.listen ?? list.advertise,
    });
  const groupKind = chooseKind(plain as EmbedOptions<M>, given.logger);
  const options = checkNodeOptions(plain as EmbedOptions<M>);
  const { id, members, gateway } = options;
  const advertise = options.advertise ?? members.find((member) => member.id === id)?.address;
  const isAdvertiseFromMembers = advertise !== options.advertise;
  const kind = { hasPeers: (list?.addresses ?? members).length !== 1, manyGroups: false };
  const addressLog = list && new AddressLogger(options.logger ?? DEFAULT_LOGGER);
  const ofList = list && { addressList: list, logger: addressLog };
  return prepareProcess({ ...options, advertise, isAdvertiseFromMembers, ...ofList }, kind, async (host) => {
    const { access, logger, version } = host;
    if (list === undefined && members.length === 0 && "addresses" in given) warnOfIgnoredAddresses(logger);
    const discover = list && (await prepareDiscovery(host, list.addresses));
    let discovery: HostDiscovery | undefined;
    // The application's `onOpen` may send commands, which must wait for the cluster.
    const onStarted: GroupPlan<M>["onStarted"] = (opened, membership) => {
      addressLog?.follow(opened.node);
      discovery = discover?.(opened, membership);
    };
    const groups = new HostedGroups(host, () => ({ kind: groupKind, options, onStarted }));
    const { group, services, clientRoutes, memberRoutes } = await groups.open(GROUP_ZERO, { members });
    warnOfIgnoredMembers(members, group.node.membership, logger);
    host.network.identities.allOpen();
    const { readiness } = services();
    const consoleFile = consoleFiles("embedded", options.console);
    const listeners = await openListeners(host, {
      routes: (router) => {
        peerRoutes(host, undefined, discovery?.onMisaddressed)(router);
        discovery?.routes(router);
        clientRoutes(router);
        memberRoutes(router);
      },
      clientRoutes,
      pages: operatorHandler({
        readiness,
        version,
        logger,
        status: (showsData) => {
          const status = { ...statusPage(group.node.status()), ...host.machines.versions() };
          return showsData ? status : withoutData(status);
        },
        showsData: access.pageShowsData,
        metrics: metricsPage(host, options, group, discovery?.writeMetrics),
        authorize: (path, request) => access.authorizePage(path, request),
        probes: gateway && pagesOf(gateway.probes, readiness),
      }),
      otherProbes: gateway?.probes.keys(),
      gateway: gateway?.paths,
      files: (path) => gateway?.files?.(path) ?? consoleFile?.(path),
    });
    if (options.listen !== undefined) host.network.transport.announce();
    keepCallingMembers(host, group.node.internals.electionTimeoutMs);
    discovery?.start();
    const close = () => groups.close();
    return { ...group, ...listeners, ...reloads(host), close, [Symbol.asyncDispose]: close };
  });
}

/**
 * A member that has lost its folder may start a second cluster after one election timeout, unless it is called. Raft's own messages
 * are too rare for that: they wait for the backoff, and a node without a leader sends them only when it campaigns.
 */
function keepCallingMembers(
  { options, clock, network, cleanup }: HostProcess,
  electionTimeoutMs: number,
): void {
  const { backoffMaxMs = 0 } = options.transportLimits ?? {};
  const periodMs = Math.max(electionTimeoutMs / CALLS_PER_ELECTION_TIMEOUT, backoffMaxMs);
  const cancel = clock.every(periodMs, () => network.transport.reconnect());
  cleanup.add(async () => cancel());
}

function warnOfIgnoredAddresses(logger: Logger): void {
  logger.warn(
    { needsAction: true },
    "addresses is ignored, because id is set: omit id to let this node form or join its cluster by itself",
  );
}

/** If the ignored nodes start with the same list, they stay without a leader. */
function warnOfIgnoredMembers(members: MemberList, membership: Membership, logger: Logger): void {
  const ignored = members.filter(({ id }) => !isMember(membership, id) && !wasRemoved(membership, id));
  if (ignored.length === 0 || membership.voters.length === 0) return;
  logger.warn(
    { ignored: ignored.map(({ id }) => id.toString()), needsAction: true },
    "members lists nodes that do not belong to this folder's cluster: the list only applies to an empty folder. " +
      "Start each new node without members, and add it (docs/reference/database.md, From one member to three)",
  );
}
