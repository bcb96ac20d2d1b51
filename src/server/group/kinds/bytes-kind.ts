// The kind of group that the option `stateMachine` selects: the application opens a state machine that works on bytes.

import { TaskHealth } from "../../../machine/metrics/task-health.js";
import { TypedStateMachine } from "../../../machine/typed-state-machine.js";
import type { StateMachine } from "../../../raft/runtime/ports/state-machine.js";
import type { GroupOptions } from "../group-options.js";
import type { GroupKind, MachineTraits } from "./group-kind.js";
import { typedTraits } from "./typed-traits.js";

export function bytesKind<M extends StateMachine>(
  options: Pick<GroupOptions<M>, "stateMachine">,
): GroupKind<M> {
  return {
    openStateMachine: (dir) => options.stateMachine(dir),
    // The application may return the result of `openMachine`. It gets no typed API, but its state needs the same care.
    traitsOf: (stateMachine) =>
      stateMachine instanceof TypedStateMachine ? typedTraits(stateMachine) : bytesTraits(stateMachine),
    apiOf: (group) => ({ group }),
  };
}

function bytesTraits(stateMachine: StateMachine): MachineTraits {
  return {
    runsHandlers: () => stateMachine.inMemory === true,
    replaysFromSnapshot: () => false,
    hadUndeclaredNames: () => false,
    resultOfSkipped: () => undefined,
    typedFormat: () => 1,
    leaderTasks: new TaskHealth(),
  };
}
