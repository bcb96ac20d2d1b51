// What a node needs to know about the state of a typed machine, and how it reports on it.

import { SKIPPED_OUTCOME } from "../../../machine/ledger/entry-format.js";
import type { TypedStateMachine } from "../../../machine/typed-state-machine.js";
import { versionsOf } from "../../monitoring/machine-monitor.js";
import type { MachineTraits } from "./group-kind.js";

export function typedTraits(stateMachine: TypedStateMachine): MachineTraits {
  return {
    runsHandlers: () => true,
    replaysFromSnapshot: () => stateMachine.inMemory,
    hadUndeclaredNames: () => stateMachine.inMemory && stateMachine.hadUndeclaredNames,
    resultOfSkipped: () => Buffer.from(SKIPPED_OUTCOME),
    typedFormat: () => stateMachine.ledger.format,
    leaderTasks: stateMachine.leaderTasks,
    inspected: stateMachine,
    reports: {
      addState: (monitor) => monitor.add(stateMachine),
      addNode: (monitor, id, node) => monitor.databases.add(id, node, stateMachine),
      versions: (monitor, id) => ({ ...versionsOf(stateMachine), database: monitor.databases.statusOf(id) }),
    },
  };
}
