// The changes and the options of a change feed, which are the same on a replica and on a remote client.

import type { LogIndex } from "../../../raft/core/types.js";
import { invalid } from "../../../raft/runtime/errors.js";
import { shown } from "../../../util/shown.js";
import { closestWord } from "../../../util/suggestion.js";
import type { TypedMachine } from "./machine-types.js";

/**
 * A command that was applied, as `Change<typeof machine>`. Rejected and repeated commands change nothing, and do not appear. In a
 * database, a change also has the `rows` that it wrote or deleted, and each batch of a backfill is a change without a command.
 * The type names only this release's commands, although a change may also have one of another release, `(operator)` or `(lease)`.
 */
export type Change<M extends TypedMachine = TypedMachine> = CommandChange<M> | BackfillChange<M["types"]>;

type CommandChange<M extends TypedMachine> = {
  [Name in keyof M["types"]["commands"]]: {
    /** The log index, which is the same on every node. To resume, pass it together with `now` as `after`. */
    readonly index: LogIndex;
    /** The value of `context.now` in the handler. */
    readonly now: number;
    /** The name of the command. Comparing it narrows the types of `input` and `result`. */
    readonly command: Name;
    readonly input: M["types"]["commands"][Name]["parsedInput"];
    readonly result: M["types"]["commands"][Name]["result"];
  } & RowsOf<M["types"]>;
}[keyof M["types"]["commands"]];

type RowsOf<Types> = Types extends { readonly rows: infer Rows }
  ? {
      /** The rows that the command has written or deleted. Undefined if a handler of `previous` has run it. */
      readonly rows: Rows;
      readonly backfill?: undefined;
    }
  : unknown;

type BackfillChange<Types> = Types extends { readonly rows: infer Rows; readonly backfills: infer Name }
  ? Name extends string
    ? {
        readonly index: LogIndex;
        readonly now: number;
        readonly command: undefined;
        readonly backfill: Name;
        readonly rows: NonNullable<Rows>;
      }
    : never
  : never;

/** Options of `replica.changes`. */
export interface ChangesOptions {
  /**
   * Starts with the first change after this index or change. Store a change's `index` and `now` to resume later: together they
   * also reveal that the index belongs to another cluster or history. Default: this node's applied index at the time of the call.
   */
  readonly after?: LogIndex | { readonly index: LogIndex; readonly now: number } | undefined;
  /** Ends the iteration once all changes up to and including this log index have been yielded. Default: no end. */
  readonly until?: LogIndex | undefined;
  /**
   * Selects the rows of these tables of a database, and leaves out the changes that have none. A remote feed then uses only nodes that
   * list them all. Default: all tables, which for a remote feed are those that its first node lists.
   */
  readonly tables?: readonly string[] | undefined;
  /** Ends the iteration without an error. */
  readonly signal?: AbortSignal | undefined;
}

/** How often a node reports the position of an idle remote feed. Clients take a much longer silence for a dead stream. */
export const FEED_PROGRESS_MS = 5_000;

/** A place in the feed. It has a time if it is that of a change. */
export interface FeedPosition {
  readonly index: LogIndex;
  readonly now: number | undefined;
}

/** @throws RaftNodeError `invalidArgument` */
export function checkedPosition(after: NonNullable<ChangesOptions["after"]>): FeedPosition {
  const isChange = typeof after === "object" && after !== null;
  const index = isChange ? after.index : after;
  if (typeof index === "bigint" && index >= 0n && (!isChange || typeof after.now === "number"))
    return { index, now: isChange ? after.now : undefined };
  throw invalid(
    `after must be a log index such as 12n, or the index and now of a change, but is ${shown(after)}`,
  );
}

/** @throws RaftNodeError `invalidArgument` */
export function checkUntil(until: ChangesOptions["until"]): void {
  if (until !== undefined && (typeof until !== "bigint" || until < 0n))
    throw invalid(`until must be a log index (a bigint such as 12n), but is ${shown(until)}`);
}

/** Other unknown names are accepted in silence, because programs pass objects such as the context of `whileLeader`. */
const SELECTING_OPTIONS = ["prefix", "start", "end", "key", "index", "limit", "reverse", "table", "filter"];

/** A feed that ignored one of these would begin with the next command, and miss those before it. */
const POSITION_OPTIONS = ["from", "fromIndex", "fromRevision", "since", "afterIndex"];

/** @throws RaftNodeError `invalidArgument` for an option that only seems to select something */
function refuseIgnoredOptions(options: ChangesOptions): void {
  if (typeof options !== "object" || Array.isArray(options))
    throw invalid(
      `the options of changes must be an object, as in { tables, after }, but are ${shown(options)}`,
    );
  const misspelt = Object.entries(options).find(
    ([name, value]) =>
      name !== "tables" && Array.isArray(value) && closestWord(name, ["tables"]) !== undefined,
  );
  const selection = SELECTING_OPTIONS.find((name) => name in options) ?? misspelt?.[0];
  if (selection !== undefined)
    throw invalid(
      `changes has no option ${selection}: select tables with { tables }, and filter the rows in your loop`,
    );
  const position = POSITION_OPTIONS.find((name) => Reflect.get(options, name) !== undefined);
  if (position !== undefined && options.after === undefined)
    throw invalid(`changes has no option ${position}: pass the position as after`);
}

/** Returns the option `tables`. @throws RaftNodeError `invalidArgument`, also for an option that only seems to select something */
export function checkedTables(options: ChangesOptions): string[] | undefined {
  refuseIgnoredOptions(options);
  const { tables } = options;
  if (tables === undefined) return undefined;
  if (Array.isArray(tables) && tables.length > 0 && tables.every((name) => typeof name === "string"))
    return [...tables];
  throw invalid(`tables must list the names of one or more tables, as in ["seats"], but is ${shown(tables)}`);
}
