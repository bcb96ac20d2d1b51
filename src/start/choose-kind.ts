// Selects the kind of a group by its options.

import type { MachineGroupOptions } from "../database/server/machine-group.js";
import { typedKind, typedTraits } from "../database/server/typed-kind.js";
import { TypedStateMachine } from "../database/typed-state-machine.js";
import type { StateMachine } from "../raft/runtime/ports/state-machine.js";
import type { GroupOptions } from "../server/group/group-options.js";
import { bytesKind, bytesTraits } from "../server/group/kinds/bytes-kind.js";
import type { GroupKind } from "../server/group/kinds/group-kind.js";
import type { Logger } from "../util/logger.js";

/**
 * With `machine`, the signatures of `embedRaftNode` and `startRaftHost` ensure that `M` is the state of that machine.
 * @throws RaftNodeError `invalidArgument`
 */
export function chooseKind<M extends StateMachine>(
  options: GroupOptions<M> | MachineGroupOptions,
  logger: Logger | undefined,
): GroupKind<M>;
export function chooseKind(
  options: GroupOptions<StateMachine> | MachineGroupOptions,
  logger: Logger | undefined,
): GroupKind<StateMachine> {
  if (hasMachine(options)) return typedKind(options, logger);
  return {
    ...bytesKind(options),
    // The application may return the result of `openMachine`. It gets no typed API, but its state needs the same care.
    traitsOf: (opened) => (opened instanceof TypedStateMachine ? typedTraits(opened) : bytesTraits(opened)),
  };
}

export function hasMachine(options: object): options is MachineGroupOptions {
  return Object(options).machine !== undefined;
}
