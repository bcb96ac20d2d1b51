// The types with which users describe a state machine, and the types that are inferred from that description.

import type { Rejection } from "../protocol/command-errors.js";
import type { Mistake } from "../protocol/mistake.js";
import type { LogIndex } from "../raft/core/types.js";
import type { InputOf, InputSchema, ParsedInputOf } from "./input/input.js";
import type { Atom } from "./protocol/typed/machine-types.js";

export type { Copied, MachineTypes } from "./protocol/typed/machine-types.js";

/** The third argument of a command handler. */
export interface CommandContext {
  /**
   * The time at which the command was submitted, in milliseconds since 1970. It does not decrease from one command to the next,
   * unless most members' clocks are corrected by more than five minutes. A database's handlers may also read the local clock. Those
   * of a machine that replicates commands run on every node, and must use only this one.
   */
  readonly now: number;
  /** The command's index in the log. It increases with every command, so it can serve as an ID, an epoch or a fencing token. */
  readonly index: LogIndex;
  /** The highest version of the machine that all members are known to run. A database has no use for it. See `MachineOptions.version`. */
  readonly version: number;
  /**
   * Creates a rejection for the handler to return. The handler's changes are rolled back, and the caller gets a `CommandRejected`
   * with this code, message and details.
   *
   * @example
   * if (state.topics.has(name)) return reject("alreadyExists", `topic ${name} already exists`);
   */
  readonly reject: <const Code extends string, Details = undefined>(
    code: Code,
    message?: string,
    details?: Details,
  ) => Rejection<Code, NoInfer<Details>>;
}

/** One command of a machine: its input schema and its handler. */
export interface CommandDefinition<State, Schema> {
  /**
   * A protobuf message schema, or a schema of a Standard Schema library such as zod or valibot. Input is validated before it is
   * proposed. Omit it for a command without input.
   */
  readonly input?: Schema & InputSchema;
  /**
   * The version of the machine that introduced the command. Default 1. Calls wait until every member runs that version, so a
   * cluster can be upgraded node by node.
   */
  readonly since?: number;
  /**
   * Changes the state and returns the caller's result, or a rejection. It runs on every node, so it must be synchronous and
   * deterministic: it may depend only on its arguments. If it throws, its changes are rolled back and the caller gets a
   * `CommandFailed`.
   */
  readonly apply: (state: State, input: ParsedInputOf<Schema>, context: CommandContext) => unknown;
}

/** A state in memory, as queries and `replica.read` see it. */
export type ReadonlyState<T> = T extends Atom
  ? T
  : T extends ReadonlyMap<infer Key, infer Value>
    ? ReadonlyMap<ReadonlyState<Key>, ReadonlyState<Value>>
    : T extends ReadonlySet<infer Item>
      ? ReadonlySet<ReadonlyState<Item>>
      : T extends readonly (infer Item)[]
        ? Item[] extends T
          ? readonly ReadonlyState<Item>[]
          : { readonly [Key in keyof T]: ReadonlyState<T[Key]> }
        : T extends object
          ? { readonly [Key in keyof T]: ReadonlyState<T[Key]> }
          : T;

/** Functions that read the state and do not change it. Each takes at most one further argument. */
export type QueryDefinitions<State, Result = unknown> = Readonly<
  Record<string, (state: State, input: never) => Result>
>;

/** A bare function would pass for a command, because it inherits a method `apply`. */
interface NoFunction {
  readonly [Symbol.hasInstance]?: Mistake<"a command must be an object, as in { input, apply }">;
}

/** The options that machines in memory and on disk have in common. */
export interface MachineOptions<Writable, Readable, Schemas, Commands, Queries> {
  /** The commands by name. Names are stored in the log: do not rename or remove a command that has been used. */
  readonly commands: {
    readonly [Name in keyof Schemas]: CommandDefinition<Writable, Schemas[Name]> & NoFunction;
  } & Commands;
  /** The queries by name, as in `{ topic: (state, name: string) => state.topics.get(name) }`. */
  readonly queries?: Queries & QueryDefinitions<Readable>;
  /**
   * The version of this program's machine. Default: the highest `since` of its commands. Raise it to change what an existing
   * command does, and let the handler check `context.version`.
   */
  readonly version?: number;
  /** How many changes each node retains, also across restarts, for `replica.changes()`. Default: 10,000 changes and 8 MiB. */
  readonly changeHistory?: Partial<ChangeHistoryLimits>;
}

/** The options with which a release changes the shape of the state. */
export interface MigrationOptions<Writable, Previous extends { readonly ownState: unknown }> {
  /** The machine of the previous release, unchanged. Its handlers and queries run until all members have been upgraded. */
  readonly previous?: Previous;
  /**
   * Fills the new state from the old one, at the same index on every replica, when the version after that of `previous` is enabled.
   * Fields or tables that keep their name and kind of storage have already been copied. It must be deterministic. Write a large
   * migration as a generator that yields after each item, so that it runs in slices. If it throws, the version is not enabled.
   */
  readonly migrate?: (
    state: Writable,
    old: NoInfer<Previous>["ownState"],
    context: Pick<CommandContext, "now">,
  ) => void;
  /** The fields or tables of `previous` whose data is given up. The migration fails if it neither keeps nor reads another one. Default: none. */
  readonly drops?: readonly string[];
}

/** The limits of the changes that a node retains for its change feed. */
export interface ChangeHistoryLimits {
  /** Maximum number of retained changes. Default 10,000. */
  readonly maxChanges: number;
  /** Maximum total size of the retained changes. Default 8 MiB. */
  readonly maxBytes: number;
}

type ReturnOf<Command> = Command extends { readonly apply: (...args: never) => infer Result }
  ? Result
  : never;
type SchemaOf<Command> = Command extends { readonly input: infer Schema } ? Schema : undefined;
/** Adds the rejections that all commands of a machine have. */
type WithCommon<Own, Common> = Common extends { readonly rejection: infer Shared } ? Own | Shared : Own;

/** The types that are inferred from a definition. It is exported because declaration files name it. */
export type InferredTypes<State, Commands, Queries, Common = unknown> = {
  readonly state: State;
  readonly commands: {
    readonly [Name in keyof Commands]: {
      readonly input: InputOf<SchemaOf<Commands[Name]>>;
      readonly parsedInput: ParsedInputOf<SchemaOf<Commands[Name]>>;
      readonly result: Exclude<ReturnOf<Commands[Name]>, Rejection>;
      readonly rejection: WithCommon<Extract<ReturnOf<Commands[Name]>, Rejection>, Common>;
    };
  };
  readonly queries: Queries;
};
