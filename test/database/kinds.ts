// Defines the same commands as different kinds of machine, so that one test covers them all. The state is a list.

import {
  type ChangeHistoryLimits,
  type CommandContext,
  type DatabaseCommand,
  defineDatabase,
  defineMachine,
  type InferredTypes,
  type InputSchema,
  type Machine,
  type Table,
  table,
} from "../../src/database/index.js";

export interface List {
  /** Returns the new length. */
  push(item: unknown): number;
}

export interface ListCommand {
  readonly input?: InputSchema;
  readonly since?: number;
  apply(list: List, input: unknown, context: CommandContext): unknown;
}

type ListCommands = Readonly<Record<string, ListCommand>>;

interface ListOptions {
  readonly changeHistory?: Partial<ChangeHistoryLimits>;
}

type ListMachine<Commands> = Machine<
  InferredTypes<unknown, Commands, { items: (state: never) => unknown[] }>
>;

export type DefineList = <Commands extends ListCommands>(
  commands: Commands,
  options?: ListOptions,
) => ListMachine<Commands>;

function over<State>(
  commands: ListCommands,
  listOf: (state: State) => List,
): Record<string, DatabaseCommand<State, InputSchema>> {
  return Object.fromEntries(
    Object.entries(commands).map(([name, command]) => {
      const apply = (state: State, input: unknown, context: CommandContext): unknown =>
        command.apply(listOf(state), input, context);
      return [name, { ...command, apply }];
    }),
  );
}

export function listInMemory<Commands extends ListCommands>(
  commands: Commands,
  options?: ListOptions,
): ListMachine<Commands>;
export function listInMemory(commands: ListCommands, options?: ListOptions): Machine {
  return defineMachine({
    ...options,
    initial: () => ({ items: [] as unknown[] }),
    commands: over(commands, ({ items }: { items: List }) => items),
    queries: { items: ({ items }) => items },
  });
}

export function listInDatabase<Commands extends ListCommands>(
  commands: Commands,
  options?: ListOptions,
): ListMachine<Commands>;
export function listInDatabase(commands: ListCommands, options?: ListOptions): Machine {
  return defineDatabase({
    ...options,
    tables: { items: table<number, { item: unknown }>() },
    commands: over(commands, ({ items }: { items: Table<number, { item: unknown }> }) => ({
      push(item) {
        const [[length] = [0]] = items.range({ reverse: true, limit: 1 });
        items.put(length + 1, { item });
        return length + 1;
      },
    })),
    queries: { items: ({ items }) => Array.from(items.range(), ([, { item }]) => item) },
  });
}

export const LIST_KINDS: readonly (readonly [name: string, define: DefineList])[] = [
  ["a machine in memory", listInMemory],
  ["a database", listInDatabase],
];
