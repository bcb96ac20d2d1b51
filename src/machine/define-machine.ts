// The functions with which users define a typed state machine.

import type { InferredTypes, MachineOptions } from "./definition.js";
import { Machine } from "./machine.js";
import { MemoryBackend, type MemoryStateOptions } from "./memory/memory-backend.js";

/**
 * Defines a state machine whose state is plain data in memory. Handlers change the state in place. Each command is atomic and
 * is applied exactly once, and snapshots are automatic.
 *
 * @example
 * const machine = defineMachine({
 *   initial: () => ({ total: 0 }),
 *   commands: {
 *     add: { input: z.number(), apply: (state, amount) => (state.total += amount) },
 *   },
 *   queries: { total: (state) => state.total },
 * });
 * const replica = await embedRaftNode({ id, clusterId, dataDir, listen, members, machine });
 * await replica.commands.add(5);
 *
 * @throws TypeError naming what is wrong with the definition
 */
export function defineMachine<State extends object, Schemas, Commands, Queries, Saved = State>(
  definition: MemoryStateOptions<State, Saved> &
    MachineOptions<NoInfer<State>, NoInfer<State>, Schemas, Commands, Queries>,
): Machine<InferredTypes<State, Commands, Queries>> {
  if (definition?.initial === undefined) {
    throw new TypeError(
      "defineMachine needs an initial state, as in { initial: () => ({ count: 0 }), commands }",
    );
  }
  return new Machine(definition, () => new MemoryBackend(definition));
}
