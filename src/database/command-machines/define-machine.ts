// The functions with which users define a typed state machine.

import type { InferredTypes, MachineOptions, MigrationOptions, ReadonlyState } from "../definition.js";
import { Machine, tablesOf } from "../machine.js";
import type { ReadTransaction, Transaction } from "../tables/table.js";
import { indexesOf, type TableDefinition } from "../tables/table-definition.js";
import { MemoryBackend, type MemoryStateOptions } from "./memory/memory-backend.js";

/**
 * Defines a state machine whose state is plain data in memory. Handlers change the state in place. Each command is atomic and
 * is applied exactly once, and snapshots are automatic.
 *
 * The definition has the state's `initial` value (`MemoryStateOptions`), the `commands` and `queries` (`MachineOptions`), and
 * optionally a migration from the previous release (`MigrationOptions`).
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
export function defineMachine<
  State extends object,
  Schemas,
  Commands,
  Queries,
  Saved = State,
  Previous extends Machine = never,
>(
  definition: MemoryStateOptions<State, Saved> &
    MigrationOptions<NoInfer<State>, Previous> &
    MachineOptions<NoInfer<State>, ReadonlyState<NoInfer<State>>, Schemas, Commands, Queries>,
): Machine<
  InferredTypes<ReadonlyState<State> | NoInfer<Previous>["types"]["state"], Commands, Queries>,
  ReadonlyState<State>
> {
  if (definition?.initial === undefined) {
    throw new TypeError(
      "defineMachine needs an initial state, as in { initial: () => ({ count: 0 }), commands }",
    );
  }
  return new Machine(definition, {
    openMemory: (history) => new MemoryBackend<State, Saved>(definition, history),
  });
}

/**
 * Defines a state machine whose state is a set of ordered tables in an LMDB file, so it can be larger than memory. Each handler
 * gets a transaction. Crash recovery, snapshots and log compaction are automatic, and the API is that of `defineMachine`.
 *
 * @example
 * const machine = defineDurableMachine({
 *   tables: { balances: table<string, number>() },
 *   commands: {
 *     deposit: {
 *       input: z.strictObject({ account: z.string(), amount: z.number() }),
 *       apply: ({ balances }, { account, amount }) => balances.put(account, (balances.get(account) ?? 0) + amount),
 *     },
 *   },
 *   queries: { balance: ({ balances }, account: string) => balances.get(account) },
 * });
 *
 * @throws TypeError naming what is wrong with the definition
 */
export function defineDurableMachine<
  Tables extends Record<string, TableDefinition>,
  Schemas,
  Commands,
  Queries,
  Previous extends Machine = never,
>(
  definition: {
    /** The tables by name, each declared with `table<Key, Value>()`. Names are stored: renaming a table needs a migration. */
    readonly tables: Tables;
  } & MigrationOptions<Transaction<NoInfer<Tables>>, Previous> &
    MachineOptions<
      Transaction<NoInfer<Tables>>,
      ReadTransaction<NoInfer<Tables>>,
      Schemas,
      Commands,
      Queries
    >,
): Machine<
  InferredTypes<ReadTransaction<Tables> | NoInfer<Previous>["types"]["state"], Commands, Queries>,
  ReadTransaction<Tables>
> {
  const tables = tablesOf(definition);
  const indexed = tables.find(([, table]) => Object.keys(indexesOf(table) ?? {}).length > 0);
  if (indexed !== undefined)
    throw new TypeError(`tables.${indexed[0]} has an index, which needs defineDatabase`);
  return new Machine(definition, { tables: tables.map(([name]) => name) });
}
