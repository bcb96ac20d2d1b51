// Selects the kind of a group by its options.

import type { StateMachine } from "../../../raft/runtime/ports/state-machine.js";
import type { Logger } from "../../../util/logger.js";
import type { GroupOptions } from "../group-options.js";
import type { MachineGroupOptions } from "../machine-group.js";
import { bytesKind } from "./bytes-kind.js";
import type { GroupKind } from "./group-kind.js";
import { typedKind } from "./typed-kind.js";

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
  return hasMachine(options) ? typedKind(options, logger) : bytesKind(options);
}

export function hasMachine(options: object): options is MachineGroupOptions {
  return Object(options).machine !== undefined;
}
