// What a node needs to know about the state of a typed machine, and how it reports on it.

import type { MachineTraits } from "../../server/group/kinds/group-kind.js";
import { readState } from "../inspection/read-state.js";
import { SKIPPED_OUTCOME } from "../ledger/entry-format.js";
import type { TypedStateMachine } from "../typed-state-machine.js";
import { MachineMonitor, versionsOf } from "./monitoring/machine-monitor.js";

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
