// The kind of group that the option `machine` selects: a database or another typed machine, with its typed API and its services.

import type { LocalClient } from "../../raft/routing/local-client.js";
import { invalid } from "../../raft/runtime/errors.js";
import { DEFAULT_LIMITS } from "../../raft/runtime/options.js";
import type { RaftGroup } from "../../server/embedded-node.js";
import type { GroupApi, GroupKind, MachineTraits } from "../../server/group/kinds/group-kind.js";
import type { HostProcess } from "../../server/process/host-process.js";
import type { Logger } from "../../util/logger.js";
import { shown } from "../../util/shown.js";
import { systemClock } from "../../util/system-clock.js";
import { requiringIndexes } from "../engine/indexes/unfinished-index.js";
import { TableReader } from "../engine/operator/table-reader.js";
import { readState } from "../inspection/read-state.js";
import { SKIPPED_OUTCOME } from "../ledger/entry-format.js";
import { Machine } from "../machine.js";
import { openMachine } from "../open-machine.js";
import { CONVERSIONS, IMPLICIT_METHODS, isReservedName } from "../protocol/typed/reserved-names.js";
import { routedReplica } from "../replica/replica.js";
import { whenReadable } from "../replica/run-query.js";
import type { ReplicaServices } from "../sending/replica-port.js";
import type { TypedStateMachine } from "../typed-state-machine.js";
import { databaseRoutes } from "./exposed/database-service.js";
import { checkExposure, type Exposure, refuseStrayHook } from "./exposed/exposure.js";
import type { MachineGroup, MachineGroupOptions } from "./machine-group.js";
import { MachineMonitor, versionsOf } from "./monitoring/machine-monitor.js";
import { replicaServices } from "./replica-services.js";
import { tableRoutes } from "./table-service.js";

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
