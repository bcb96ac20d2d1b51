// The kind of group that the option `stateMachine` selects: the application opens a state machine that works on bytes.

import { existsSync } from "node:fs";
import type { StateMachine } from "../../../raft/runtime/ports/state-machine.js";
import { syncFolder } from "../../../raft/storage/storage-files.js";
import { TaskHealth } from "../../../raft/tasks/task-health.js";
import type { GroupOptions } from "../group-options.js";
import type { GroupKind, MachineTraits } from "./group-kind.js";

export function bytesKind<M extends StateMachine>(
  options: Pick<GroupOptions<M>, "stateMachine">,
): GroupKind<M> {
  return {
    async openStateMachine(dir) {
      // The state machine may have renamed a file before a kill, and cannot tell whether the name is durable.
      if (existsSync(dir)) await syncFolder(dir);
      return options.stateMachine(dir);
    },
    traitsOf: bytesTraits,
    apiOf: (group) => ({ group }),
  };
}

export function bytesTraits(stateMachine: StateMachine): MachineTraits {
  return {
    runsHandlers: () => stateMachine.inMemory === true,
    replaysFromSnapshot: () => false,
    hadUndeclaredNames: () => false,
    resultOfSkipped: () => undefined,
    takesKeys: true,
    typedFormat: () => 1,
    leaderTasks: new TaskHealth(),
  };
}
