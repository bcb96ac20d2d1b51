// A checked machine definition. It holds no state, so any number of nodes and groups can share it.

import type { DescMessage } from "@bufbuild/protobuf";
import { plainOptions } from "../raft/core/plain-options.js";
import { shown } from "../util/shown.js";
import { requireKnownOptions } from "../util/unknown-option.js";
import type { ChangeHistoryLimits, CommandContext, MachineTypes } from "./definition.js";
import type { ChangeHistory } from "./feed/change-history.js";
import { type InputCodec, inputCodec, isInputSchema } from "./input/input.js";
import { decodeEntry, MAX_NAME_BYTES, MAX_VERSION } from "./ledger/entry-format.js";
import type { StateBackend } from "./state/backend.js";
import type { DeclaredIndexes } from "./tables/table-definition.js";

const TABLE_NAME = /^[\w$-]{1,64}$/;

export interface CompiledCommand {
  readonly name: string;
  readonly since: number;
  /** Encodes the input on the calling node. */
  readonly input: InputCodec;
  /** Validates the input. It is the same as `input`, except in a database, where the leader uses it. */
  readonly schema: InputCodec;
  /** It is set if the schema is that of a protobuf message. */
  readonly message?: DescMessage | undefined;
  readonly apply: (state: unknown, input: unknown, context: CommandContext) => unknown;
}

export interface CompiledBackfill {
  readonly table: string;
  readonly apply: (tables: unknown, row: unknown, context: Pick<CommandContext, "now" | "index">) => unknown;
}

export interface CompiledLeases {
  readonly table: string;
  /** The TTL of rows that have none. */
  readonly ttlMs: number | undefined;
  readonly onEnd: (tables: unknown, lease: unknown, context: CommandContext) => unknown;
}

/** What a release declares about its database, apart from commands and queries. */
export interface DatabaseSchema {
  /** The indexes of each table. */
  readonly tables: ReadonlyMap<string, DeclaredIndexes>;
  /** Each function returns the selection for an input. */
  readonly views?: ReadonlyMap<string, (input: unknown) => unknown>;
  /** The tables whose rows are leases. It is absent if there are none. */
  readonly leases?: ReadonlyMap<string, CompiledLeases>;
  /** They run in this order. */
  readonly backfills: ReadonlyMap<string, CompiledBackfill>;
}

export type Query = (state: unknown, input: unknown) => unknown;

type Migrate = (state: unknown, old: unknown, context: Pick<CommandContext, "now">) => unknown;

/** Where a definition keeps its state. Exactly one of the first two fields is set. */
interface StateStorage {
  readonly tables?: readonly string[];
  readonly openMemory?: (history: ChangeHistory) => StateBackend<unknown>;
  /** It is set if the tables are those of a database. */
  readonly database?: DatabaseSchema;
}

/** Definitions also come from JavaScript, so nothing is assumed about them. */
export interface UncheckedDefinition {
  readonly commands: unknown;
  readonly queries?: unknown;
  readonly version?: number;
  readonly previous?: unknown;
  readonly migrate?: unknown;
  readonly drops?: unknown;
  readonly changeHistory?: Partial<ChangeHistoryLimits>;
}

/** How a definition is checked and compiled. */
export interface DefinitionRules {
  readonly commandOptions: { readonly owner: string; readonly names: readonly string[] };
  /** Returns `CompiledCommand.input`. Default: the command's schema. */
  callerCodec?(command: string, message: DescMessage | undefined, schema: InputCodec): InputCodec;
  needsMigrate(previous: Machine): boolean;
  /** Returns `Machine.since`. @throws TypeError */
  since(previous: Machine | undefined): number;
}

const VERSIONED: DefinitionRules = {
  commandOptions: { owner: "a command", names: ["input", "since", "apply"] },
  needsMigrate: () => true,
  since: (previous) => (previous?.version ?? 0) + 1,
};

export interface DecodedCommand {
  readonly name: string;
  readonly input: unknown;
}

/**
 * The result of `defineDatabase`, `defineMachine` or `defineDurableMachine`. Pass it as the `machine` option of `embedRaftNode`,
 * `testCluster` or `simulate`.
 */
export class Machine<Types extends MachineTypes = MachineTypes, OwnState = Types["state"]> {
  /** Carries the inferred types. It has no value at run time. */
  declare readonly types: Types;
  /** Carries the type of the state without the shapes that it has before the migrations. It has no value at run time. */
  declare readonly ownState: OwnState;
  /** The version of the machine in this program. */
  readonly version: number;
  /** @internal The first version in which this definition applies. Before it, `previous` does. */
  readonly since: number;
  readonly previous: Machine | undefined;
  /** @internal */
  readonly migrate: Migrate | undefined;
  /** @internal */
  readonly drops: readonly string[];
  /** @internal */
  readonly commands: ReadonlyMap<string, CompiledCommand>;
  /** @internal */
  readonly queries: ReadonlyMap<string, Query>;
  readonly changeHistory: ChangeHistoryLimits;
  /** @internal */
  readonly storage: StateStorage;

  /**
   * @internal
   * @throws TypeError naming what is wrong with the definition
   */
  constructor(definition: UncheckedDefinition, storage: StateStorage, rules: DefinitionRules = VERSIONED) {
    this.storage = storage;
    this.previous = checkMigration(definition, this.storage, rules);
    this.migrate = definition.migrate as Migrate | undefined;
    this.drops = checkDrops(definition);
    this.since = rules.since(this.previous);
    const commands = entriesOf(definition.commands, "commands").map(([name, value]) =>
      compile(name, value, this.previous?.commands.get(name)?.since ?? this.since, rules),
    );
    const newest = Math.max(this.since, ...commands.map(({ since }) => since));
    const { version = newest, queries = {}, changeHistory = {} } = definition;
    const { maxChanges = 10_000, maxBytes = 8 * 1024 * 1024 } = changeHistory;
    this.version = integerIn(version, newest, MAX_VERSION, "version");
    this.commands = new Map(commands.map((command) => [command.name, command]));
    this.queries = new Map(
      entriesOf(queries, "queries").map(([name, query]) => [name, checkQuery(name, query)]),
    );
    this.changeHistory = {
      maxChanges: integerIn(maxChanges, 0, Number.MAX_SAFE_INTEGER, "changeHistory.maxChanges"),
      maxBytes: integerIn(maxBytes, 0, Number.MAX_SAFE_INTEGER, "changeHistory.maxBytes"),
    };
  }

  get isDatabase(): boolean {
    return this.storage.database !== undefined;
  }

  /** @internal Whether it is a database without `previous`, which cannot apply the entries of other kinds of machine. */
  get isOnlyDatabase(): boolean {
    return this.isDatabase && this.previous === undefined;
  }

  /** @internal Returns the definition that follows one of the previous ones. */
  after(definition: Machine): Machine {
    return this.previous === undefined || this.previous === definition
      ? this
      : this.previous.after(definition);
  }

  /** @internal Returns the definition that applies while this version is enabled. */
  at(version: number): Machine {
    return version < this.since && this.previous !== undefined ? this.previous.at(version) : this;
  }

  /** @internal Returns the newest definition of a command, even if a migration has removed it. */
  findCommand(name: string): CompiledCommand | undefined {
    return this.commands.get(name) ?? this.previous?.findCommand(name);
  }

  /** Decodes the data of a log entry, for diagnostics. Returns undefined if it is not a command of this machine. */
  decodeCommand(data: Uint8Array): DecodedCommand | undefined {
    const entry = decodeEntry(data);
    if (entry?.kind !== "command") return undefined;
    const { name, payload, parsedBy = this.version } = entry;
    const command = this.at(parsedBy).findCommand(name);
    return command && { name, input: command.input.decode(payload) };
  }
}

/** Returns the previous definition. */
function checkMigration(
  { previous, migrate }: UncheckedDefinition,
  storage: StateStorage,
  rules: DefinitionRules,
): Machine | undefined {
  if (previous === undefined && migrate === undefined) return undefined;
  if (!(previous instanceof Machine)) {
    throw new TypeError(
      "previous must be the machine to migrate from: the result of defineMachine or defineDurableMachine",
    );
  }
  if (previous.isDatabase)
    throw new TypeError(
      "previous is a database, which needs no migration: edit its definition, and use backfills",
    );
  if (migrate === undefined && !rules.needsMigrate(previous)) return previous;
  if (typeof migrate !== "function" || migrate.constructor.name.startsWith("Async")) {
    throw new TypeError(
      "migrate must be a function or a generator that is not async, as in *migrate(state, old) { … }",
    );
  }
  if (previous.storage.tables !== undefined && storage.tables === undefined) {
    throw new TypeError(
      "previous is durable, and its state cannot move back into memory: use defineDurableMachine",
    );
  }
  return previous;
}

function checkDrops({ drops = [] }: UncheckedDefinition): readonly string[] {
  if (Array.isArray(drops) && drops.every((name) => typeof name === "string")) return [...drops];
  throw new TypeError(`drops must list names of fields or tables, as in ["cache"], but is ${shown(drops)}`);
}

function compile(
  name: string,
  definition: unknown,
  earliest: number,
  { commandOptions, callerCodec }: DefinitionRules,
): CompiledCommand {
  const path = `commands.${name}`;
  const options = Object.fromEntries(
    entriesOf(plainOptions(definition, ["input", "since", "apply"]), path, "{ input, apply }"),
  );
  requireKnownOptions(options, { ...commandOptions, path: `${path}.` });
  const { input, since = earliest, apply } = options;
  if (!name.isWellFormed() || Buffer.byteLength(name) > MAX_NAME_BYTES) {
    throw new TypeError(`the name of ${path} must be valid Unicode of at most ${MAX_NAME_BYTES} bytes`);
  }
  requireSynchronous(apply, `${path}.apply`);
  if (input !== undefined && !isInputSchema(input)) {
    throw new TypeError(
      `${path}.input must be a protobuf message schema or a Standard Schema, such as z.strictObject({ … })`,
    );
  }
  const schema = inputCodec(name, input);
  const message = input === undefined || "~standard" in input ? undefined : input;
  return {
    name,
    since: integerIn(since, earliest, MAX_VERSION, `${path}.since`),
    input: callerCodec?.(name, message, schema) ?? schema,
    schema,
    message,
    apply,
  };
}

export function requireSynchronous(
  handler: unknown,
  path: string,
): asserts handler is (...args: unknown[]) => unknown {
  if (typeof handler !== "function") throw new TypeError(`${path} must be a function`);
  // An async handler would continue to change the state after its command has ended.
  if (handler.constructor.name === "AsyncFunction")
    throw new TypeError(
      `${path} must not be async: do asynchronous work first, and pass its result to a command`,
    );
}

function checkQuery(name: string, query: unknown): Query {
  if (typeof query === "function") return query as Query;
  throw new TypeError(`queries.${name} must be a function, as in (state, id) => state.items.get(id)`);
}

/** @throws TypeError if a name is invalid */
export function tablesOf(definition: { readonly tables: unknown }): [name: string, table: unknown][] {
  const tables = entriesOf(definition?.tables, "tables", "an object such as { topics: table() }");
  const invalid = tables.find(([name]) => !TABLE_NAME.test(name));
  if (invalid === undefined) return tables;
  throw new TypeError(`the name of tables.${invalid[0]} must have 1 to 64 ASCII letters, digits, _, $ or -`);
}

export function entriesOf(value: unknown, path: string, shape = "an object"): [string, unknown][] {
  if (typeof value === "object" && value !== null) return Object.entries(value);
  throw new TypeError(`${path} must be ${shape}, but is ${shown(value)}`);
}

function integerIn(value: unknown, min: number, max: number, path: string): number {
  if (typeof value === "number" && Number.isInteger(value) && value >= min && value <= max) return value;
  throw new TypeError(`${path} must be an integer from ${min} to ${max}, but is ${shown(value)}`);
}
