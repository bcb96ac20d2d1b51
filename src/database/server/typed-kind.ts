// The kind of group that the option `machine` selects: a database or another typed machine, with its typed API and its services.

import { randomInt } from "node:crypto";
import type { MemberReport } from "../../protocol/machine-version.js";
import { LeaderError } from "../../raft/routing/errors.js";
import type { LocalClient } from "../../raft/routing/local-client.js";
import { DEFAULT_CALL_BUDGET } from "../../raft/routing/request.js";
import { invalid } from "../../raft/runtime/errors.js";
import { memberIds } from "../../raft/runtime/membership/membership.js";
import { DEFAULT_LIMITS } from "../../raft/runtime/options.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import type { RaftGroup } from "../../server/embedded-node.js";
import type { GroupApi, GroupKind, MachineTraits } from "../../server/group/kinds/group-kind.js";
import { roleOf } from "../../server/group-zero.js";
import type { HostProcess } from "../../server/process/host-process.js";
import { memberReport, type PeerReports } from "../../server/process/peers/peer-reports.js";
import { lacksPrevious } from "../../server/services/command-formats.js";
import type { Logger } from "../../util/logger.js";
import { shown } from "../../util/shown.js";
import { systemClock } from "../../util/system-clock.js";
import { requiringIndexes } from "../engine/indexes/unfinished-index.js";
import { TableReader } from "../engine/operator/table-reader.js";
import { commonCommandFormat } from "../formats.js";
import { readState } from "../inspection/read-state.js";
import { SKIPPED_OUTCOME } from "../ledger/entry-format.js";
import { Machine } from "../machine.js";
import { openMachine } from "../open-machine.js";
import { CONVERSIONS, IMPLICIT_METHODS, isReservedName } from "../protocol/typed/reserved-names.js";
import { routedReplica } from "../replica/replica.js";
import { whenReadable } from "../replica/run-query.js";
import type { Beginning, ReplicaServices } from "../sending/replica-port.js";
import type { TypedStateMachine } from "../typed-state-machine.js";
import { databaseRoutes } from "./exposed/database-service.js";
import { checkExposure, type Exposure, refuseStrayHook } from "./exposed/exposure.js";
import type { MachineGroup, MachineGroupOptions } from "./machine-group.js";
import type { DatabaseMonitor } from "./monitoring/database-monitor.js";
import { MachineMonitor, versionsOf } from "./monitoring/machine-monitor.js";
import { tableRoutes } from "./table-service.js";

const RANDOM_STEPS = 2 ** 32;

/** @throws RaftNodeError `invalidArgument` */
export function typedKind(
  options: MachineGroupOptions,
  logger: Logger | undefined,
): GroupKind<TypedStateMachine> {
  const { machine, expose } = options;
  if (!(machine instanceof Machine)) {
    throw invalid(
      `machine must be the result of defineDatabase, defineMachine or defineDurableMachine, but is ${shown(machine)}`,
    );
  }
  if ("stateMachine" in options && options.stateMachine !== undefined) {
    throw invalid("machine and stateMachine are alternatives: pass only one of them");
  }
  const exposure = expose ? checkExposure(expose, machine) : undefined;
  refuseStrayHook(options);
  return {
    openStateMachine: (dir) => openMachine(machine, { dir, logger }),
    traitsOf: typedTraits,
    apiOf: (group, client, host) => typedApi(group, { options, exposure, client, host }),
  };
}

interface ApiParts {
  readonly options: MachineGroupOptions;
  readonly exposure: Exposure | undefined;
  readonly client: LocalClient;
  readonly host: HostProcess;
}

function typedApi(
  base: RaftGroup<TypedStateMachine>,
  { options, exposure, client, host }: ApiParts,
): GroupApi<TypedStateMachine> {
  const { stateMachine, calls } = base;
  const { machine, database } = stateMachine;
  warnOfCollidingNames(machine, exposure, base.logger);
  const port = replicaServices(base, options, host);
  const { replica, handle } = routedReplica(stateMachine, port, client);
  const read = machine.isDatabase ? waitingForIndexes(base.read, port) : base.read;
  const group: MachineGroup = { ...base, ...replica, read };
  void stateMachine.needsSnapshot.then(() => saveState(group));
  const sender = handle.batches;
  const maxInputBytes = options.nodeLimits?.maxProposalBytes ?? DEFAULT_LIMITS.maxProposalBytes;
  const served = {
    replica: group,
    handle,
    maxInputBytes,
    clock: systemClock,
    folders: () => host.identity.folders,
  };
  return {
    group,
    operatorRoutes:
      database &&
      sender &&
      (() => tableRoutes({ calls, reader: new TableReader(stateMachine, database), sender })),
    exposedRoutes: exposure && (() => databaseRoutes({ ...served, exposure })),
  };
}

function waitingForIndexes(read: MachineGroup["read"], port: ReplicaServices): MachineGroup["read"] {
  return (reader, options = {}) =>
    whenReadable(port, options, (limits) =>
      read((machine) => requiringIndexes(() => reader(machine)), limits),
    );
}

async function saveState({ node, logger }: RaftGroup<TypedStateMachine>): Promise<void> {
  try {
    await node.takeSnapshot();
  } catch (error) {
    logger.debug({ error }, "the snapshot that saves the state was not awaited");
  }
}

/** Warns of commands and queries whose names collide with methods that JavaScript gives to every object. */
function warnOfCollidingNames(machine: Machine, exposure: Exposure | undefined, logger: Logger): void {
  const warn = (names: readonly string[], problem: string): void => {
    if (names.length > 0) logger.warn({ names, needsAction: true }, `${problem}: rename them`);
  };
  warn(
    namesOf(machine).filter((name) => IMPLICIT_METHODS.has(name)),
    "await and JSON.stringify call a replica's commands and queries that have these names",
  );
  const listed = exposure === undefined ? [] : namesOf(exposure);
  warn(listed.filter(isReservedName), "connectDatabase cannot call these names of expose");
  warn(
    listed.filter((name) => CONVERSIONS.has(name)),
    "connectDatabase sends nothing if these names of expose are called without arguments",
  );
}

function namesOf({ commands, queries }: Machine | Exposure): string[] {
  return [...new Set([...commands.keys(), ...queries.keys()])];
}

/** What a node needs to know about the state of a typed machine, and how it reports on it. */
export function typedTraits(stateMachine: TypedStateMachine): MachineTraits {
  return {
    runsHandlers: () => true,
    replaysFromSnapshot: () => stateMachine.inMemory,
    hadUndeclaredNames: () => stateMachine.inMemory && stateMachine.hadUndeclaredNames,
    resultOfSkipped: () => Buffer.from(SKIPPED_OUTCOME),
    takesKeys: false,
    typedFormat: () => stateMachine.ledger.format,
    leaderTasks: stateMachine.leaderTasks,
    readState: (request, signal) => readState(stateMachine, request, signal),
    reports: {
      addState: (monitors) => monitors.of(MachineMonitor).add(stateMachine),
      addNode: (monitors, id, node) => monitors.of(MachineMonitor).databases.add(id, node, stateMachine),
      versions: (monitors, id) => ({
        ...versionsOf(stateMachine),
        database: monitors.of(MachineMonitor).databases.statusOf(id),
      }),
    },
  };
}

/** Gives the typed API of a group its node, its clocks, and what the other members report. */
function replicaServices(
  group: RaftGroup<TypedStateMachine>,
  { callBudget, forwarding }: MachineGroupOptions,
  { shared, identity, monitors }: HostProcess,
): ReplicaServices {
  return {
    node: group.node,
    clock: systemClock,
    logger: group.logger,
    defaultDeadlineMs: callBudget?.defaultDeadlineMs ?? DEFAULT_CALL_BUDGET.defaultDeadlineMs,
    maxDeadlineMs: callBudget?.maxDeadlineMs ?? DEFAULT_CALL_BUDGET.maxDeadlineMs,
    wallClockMs: () => Date.now(),
    random: () => randomInt(RANDOM_STEPS) / RANDOM_STEPS,
    read: group.read,
    isFinal: (error) =>
      (error.code === "notLeader" && forwarding === "refuse") ||
      (error.code === "nodeStopped" && group.calls.isDraining && !(error instanceof LeaderError)),
    surveyMembers: () =>
      roleOf(group.groupId).definesCluster
        ? surveyMembers(group)
        : surveyProcesses(group, shared.peerReports),
    surveyBeginning: () => surveyBeginning(group, monitors.machines.of(MachineMonitor).databases),
    wasRecovered: () => identity.wasRecovered,
  };
}

async function surveyMembers({
  node,
  formats,
}: RaftGroup<TypedStateMachine>): Promise<(MemberReport | undefined)[]> {
  const { index, voters } = node.membership;
  const members = await formats.survey();
  const reports = members.map(({ metrics }) => metrics && memberReport(metrics));
  // A node that is joining or lagging does not know all members.
  const isOutdated =
    voters.length === 0 || members.some(({ metrics }) => (metrics?.membership?.index ?? 0n) > index);
  return isOutdated ? [...reports, undefined] : reports;
}

/** Like `surveyMembers`, for one group of many. */
async function surveyProcesses(
  { node, stateMachine }: RaftGroup<TypedStateMachine>,
  peers: PeerReports,
): Promise<(MemberReport | undefined)[]> {
  const { membership } = node;
  const others = memberIds(membership).filter((id) => id !== node.id);
  const reports = await Promise.all(others.map((id) => peers.of(id, membership.addresses.get(id))));
  // Only the decision for a newer format depends on every member.
  const formats = reports.map((report) => report?.format ?? 1);
  const { machine, ledger, database } = stateMachine;
  const allowsNewer =
    commonCommandFormat(machine, formats) > ledger.format ||
    (database?.wantsCheckedIds === true && !database.hasCheckedIds);
  const isComplete = !allowsNewer || ((await knowsAllMembers(node)) && node.membership === membership);
  return isComplete ? reports : [...reports, undefined];
}

/** A node that is joining or lagging does not know all members until it has caught up. */
async function knowsAllMembers(node: RaftNode): Promise<boolean> {
  if (node.leaderId === undefined) return false;
  return node.readIndex().then(
    () => true,
    () => false,
  );
}

/**
 * Finds out how a new group may begin on a node whose database has `previous`. The other members may still run only the earlier machine,
 * or may already have deleted it.
 */
async function surveyBeginning(
  { formats, stateMachine: { machine } }: Pick<RaftGroup<TypedStateMachine>, "formats" | "stateMachine">,
  databases: Pick<DatabaseMonitor, "hasRunOn">,
): Promise<Beginning> {
  const members = await formats.survey();
  if (members.some(lacksPrevious)) return "database";
  // A migration may put rows into a new group, so it must not be skipped without need.
  if (machine.at(1) !== machine.previous || machine.migrate !== undefined) return "previous";
  // A member that does not respond may be restarting with the release that deletes `previous`.
  const runsDatabase = members.every(({ id, metrics }) =>
    metrics === undefined ? databases.hasRunOn(id, machine) : metrics.database !== undefined,
  );
  return runsDatabase ? "either" : "previous";
}
