// The function with which users define a database.

import { plainOptions } from "../../raft/core/plain-options.js";
import { shown } from "../../util/shown.js";
import { requireKnownOptions } from "../../util/unknown-option.js";
import type { ChangeHistoryLimits, MigrationOptions, QueryDefinitions } from "../definition.js";
import { type CompiledBackfill, entriesOf, type Machine, requireSynchronous, tablesOf } from "../machine.js";
import { LEASE_COMMAND } from "../protocol/leases/lease-id.js";
import { CONVERSIONS, isReservedName } from "../protocol/typed/reserved-names.js";
import type { Transaction } from "../tables/table.js";
import { type DeclaredIndexes, indexesOf, type TableDefinition } from "../tables/table-definition.js";
import { databaseMachine } from "./database-machine.js";
import type {
  AnyResult,
  Backfill,
  DatabaseCommand,
  DatabaseReadTransaction,
  DatabaseTransaction,
  DatabaseTypes,
  NoPromise,
  ReadableTables,
  RowChange,
  StrictCommands,
  UniqueViolation,
} from "./definition.js";
import { type CheckedLeases, checkLeases, type EndResult, type LeaseTypes } from "./lease-definition.js";
import { isUpkeep } from "./upkeep/commands.js";
import type { CheckedViews, ViewSelection, ViewTypes } from "./view-definition.js";

/** The argument of `defineDatabase`. */
export interface DatabaseOptions<
  Tables,
  Schemas,
  Commands,
  Queries,
  Backfills extends string,
  Previous extends Machine,
  AsyncQuery = never,
  AsyncBackfill = never,
  Views = unknown,
  Leases extends string = never,
  AsyncEnd = never,
> {
  /** It has no effect, because every database is strict. @hidden */
  readonly strict?: boolean | undefined;
  /** The tables by name, each declared with `table<Key, Value>()`. A table that a release does not declare keeps its rows. */
  readonly tables: Tables;
  /** The commands by name. A release may add, edit, rename or remove any of them. */
  readonly commands: {
    readonly [Name in keyof Schemas]: DatabaseCommand<DatabaseTransaction<NoInfer<Tables>>, Schemas[Name]>;
  } & Commands &
    NoInfer<StrictCommands<Commands>>;
  /** The queries by name, as in `{ topic: ({ topics }, name: string) => topics.get(name) }`. */
  readonly queries?: Queries &
    QueryDefinitions<DatabaseReadTransaction<NoInfer<Tables>>, AnyResult<AsyncQuery>> &
    NoInfer<NoPromise<AsyncQuery, "a query">>;
  /**
   * The views by name, as in `{ ofBroker: (id: number) => ({ partitions: { index: "byOwner", prefix: [id] } }) }`. Each maps its
   * input, and nothing else, to the rows of which its reader keeps a current copy.
   */
  readonly views?: Views &
    NoInfer<CheckedViews<Tables, Views>> &
    Readonly<Record<string, (input: never) => ViewSelection<NoInfer<Tables>>>>;
  /**
   * The tables whose rows are leases, as in `{ workers: { ttlMs: 10_000 } }`. Such a row has an `epoch`, and is deleted when nobody
   * has renewed it for its TTL. Default: none.
   */
  readonly leases?: {
    readonly [Name in Leases]: CheckedLeases<NoInfer<Tables>, Name> & EndResult<AsyncEnd>;
  } & NoInfer<NoPromise<AsyncEnd, "onEnd">>;
  /** The backfills by name. Each runs once, in the order of declaration, when every member's release declares it. */
  readonly backfills?: {
    readonly [_ in Backfills]: Backfill<NoInfer<Tables>> & {
      readonly apply: (tables: never, row: never, context: never) => AnyResult<AsyncBackfill>;
    };
  } & NoInfer<NoPromise<AsyncBackfill, "a backfill">>;
  /** How many changes each node retains, also across restarts, for `replica.changes()`. Default: 10,000 changes and 8 MiB. */
  readonly changeHistory?: Partial<ChangeHistoryLimits>;
  /** The deployed machine that becomes this database, unchanged. Its handlers run until all members have been upgraded. */
  readonly previous?: Previous;
  /** Fills the tables from the state of `previous`. Only a machine in memory needs it: a durable one keeps its tables. */
  readonly migrate?: MigrationOptions<Transaction<NoInfer<Tables>>, Previous>["migrate"] & {};
  /** The fields of a `previous` in memory whose data is given up. The migration fails if it does not read another one. Default: none. */
  readonly drops?: readonly string[];
}

const OPTIONS = [
  "tables",
  "commands",
  "queries",
  "views",
  "leases",
  "backfills",
  "changeHistory",
  "previous",
  "migrate",
  "drops",
];

/**
 * Defines a replicated database: ordered tables, and the commands and queries that use them. The leader runs each handler, and the
 * other nodes receive the rows that it wrote. A handler can therefore be any synchronous code, and any release may change it.
 *
 * @example
 * const machine = defineDatabase({
 *   tables: { balances: table<string, number>() },
 *   commands: {
 *     deposit: {
 *       input: z.strictObject({ account: z.string(), amount: z.number() }),
 *       apply: ({ balances }, { account, amount }) => balances.put(account, (balances.get(account) ?? 0) + amount),
 *     },
 *   },
 *   queries: { balance: ({ balances }, account: string) => balances.get(account) },
 * });
 * const replica = await embedRaftNode({ id, clusterId, dataDir, members, machine });
 * await replica.commands.deposit({ account: "ada", amount: 5 });
 *
 * @throws TypeError naming what is wrong with the definition
 */
export function defineDatabase<
  Tables extends Record<string, TableDefinition>,
  Schemas,
  Commands,
  Queries,
  Backfills extends string = never,
  Previous extends Machine = never,
  AsyncQuery = never,
  AsyncBackfill = never,
  Views = unknown,
  Leases extends string = never,
  AsyncEnd = never,
>(
  definition: DatabaseOptions<
    Tables,
    Schemas,
    Commands,
    Queries,
    Backfills,
    Previous,
    AsyncQuery,
    AsyncBackfill,
    Views,
    Leases,
    AsyncEnd
  >,
): Machine<
  DatabaseTypes<
    DatabaseReadTransaction<Tables> | NoInfer<Previous>["types"]["state"],
    Commands,
    Queries,
    readonly RowChange<Tables>[] | ([Previous] extends [never] ? never : undefined),
    Backfills,
    UniqueViolation<Tables>,
    [Previous] extends [never] ? ReadableTables<Tables> : unknown
  > &
    ViewTypes<Tables, Views> &
    LeaseTypes<Tables, Leases>,
  DatabaseReadTransaction<Tables>
> {
  const tables = new Map(tablesOf(definition).map(([name, table]) => [name, checkTable(name, table)]));
  // Programs may still pass `strict`, but the message must not offer it.
  const { strict: _strict, ...options } = definition;
  requireKnownOptions(options, { names: OPTIONS, owner: "a database", path: "" });
  const leases = new Map(
    entriesOf(definition.leases ?? {}, "leases").map(([name, options]) => [
      name,
      checkLeases(name, options, tables),
    ]),
  );
  const hasLeases = leases.size > 0;
  const reserved = entriesOf(definition.commands, "commands").find(
    ([name]) => isUpkeep(name) || (hasLeases && name === LEASE_COMMAND),
  );
  if (reserved !== undefined) throw new TypeError(`the name of commands.${reserved[0]} is reserved`);
  const backfills = new Map(
    entriesOf(definition.backfills ?? {}, "backfills").map(([name, backfill]) => [
      name,
      checkBackfill(`backfills.${name}`, backfill, tables),
    ]),
  );
  const views = new Map(
    entriesOf(definition.views ?? {}, "views").map(([name, view]) => [name, checkView(name, view)]),
  );
  return databaseMachine(definition, { tables, views, backfills, ...(hasLeases && { leases }) });
}

function checkTable(name: string, definition: unknown): DeclaredIndexes {
  const indexes = indexesOf(definition);
  if (indexes !== undefined) return indexes;
  throw new TypeError(`tables.${name} must be the result of table(), but is ${shown(definition)}`);
}

function checkView(name: string, view: unknown): (input: unknown) => unknown {
  if (isReservedName(name) || CONVERSIONS.has(name))
    throw new TypeError(`the name of views.${name} is reserved`);
  if (typeof view === "function" && view.constructor.name !== "AsyncFunction") return (input) => view(input);
  throw new TypeError(
    `views.${name} must be a function that is not async, as in (id) => ({ topics: { prefix: [id] } })`,
  );
}

function checkBackfill(
  path: string,
  definition: unknown,
  tables: ReadonlyMap<string, unknown>,
): CompiledBackfill {
  const options = Object.fromEntries(
    entriesOf(plainOptions(definition, ["table", "apply"]), path, "{ table, apply }"),
  );
  requireKnownOptions(options, { names: ["table", "apply"], owner: "a backfill", path: `${path}.` });
  const { table, apply } = options;
  if (typeof table !== "string" || !tables.has(table))
    throw new TypeError(`${path}.table must be the name of a declared table, but is ${shown(table)}`);
  requireSynchronous(apply, `${path}.apply`);
  return { table, apply };
}
