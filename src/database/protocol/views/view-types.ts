// The types of a view, which are the same on a replica and on a remote client.

import type { LogIndex } from "../../../raft/core/types.js";
import type { StateReadOptions } from "../../../raft/routing/local-client.js";
import type { Arguments } from "../typed/calls.js";
import type { TypedMachine } from "../typed/machine-types.js";

/** Options of `replica.views.NAME.updates`. */
export interface ViewUpdatesOptions {
  /** Cancels the opening. Later, it closes the view, and ends its loops without an error. */
  readonly signal?: AbortSignal | undefined;
  /** How long to wait for a linearizable state and for its indexes. It does not limit the load. Default: as for a query. */
  readonly deadlineMs?: number | undefined;
}

/** Options of `views.NAME`. */
export interface ViewOptions extends ViewUpdatesOptions {
  /** The view fails with `tooLarge` if its copy exceeds this size. A row counts as its JSON plus 128 bytes. Default 256 MiB. */
  readonly maxBytes?: number | undefined;
}

/** Maps the name of each table of a view to the `[key, value]` type of its rows. */
export type AnyTables = Readonly<Record<string, readonly [key: unknown, value: unknown]>>;

type KeyIn<Row> = Row extends readonly [infer Key, unknown] ? Key : never;
type ValueIn<Row> = Row extends readonly [unknown, infer Value] ? Value : never;

/** The rows that a view has of one table. Iteration has no order, and sees one state unless the loop awaits. */
export interface ViewTable<Key, Value> extends Iterable<[Key, Value]> {
  /** Returns the value of a row, which must not be changed. */
  get(key: Key | Readonly<Key>): Value | undefined;
  has(key: Key | Readonly<Key>): boolean;
  /** The number of rows. */
  readonly size: number;
}

/** With `ByTable[keyof ByTable]` instead, the compiler would not take a view of some tables for a `View` of any. */
type OfAnyTable<ByTable, Common> =
  ByTable extends Readonly<Record<string, infer Row extends Common>> ? Row : never;

type WrittenRow<Name = PropertyKey, Row = AnyTables[string]> = {
  readonly table: Name;
  readonly key: KeyIn<Row>;
} & (
  | { readonly deleted: false; readonly value: ValueIn<Row> }
  | { readonly deleted: true; readonly value: undefined }
);

type DifferingRow<Name = PropertyKey, Row = AnyTables[string]> = {
  readonly table: Name;
  readonly key: KeyIn<Row>;
} & (
  | { readonly deleted: false; readonly value: ValueIn<Row>; readonly previous: ValueIn<Row> | undefined }
  | { readonly deleted: true; readonly value: undefined; readonly previous: ValueIn<Row> }
);

/** A row that has entered a selection, changed in it, or left it. Comparing `table` narrows the types of `key` and `value`. */
export type ViewRow<Tables = AnyTables> = OfAnyTable<
  { [Name in keyof Tables]: WrittenRow<Name, Tables[Name]> },
  WrittenRow
>;

/** One step of a loop over a view. */
export interface ViewDifference<Tables = AnyTables> {
  /** The rows that differ from the loop's last step, each once. `previous` is the value that the row had in that step. */
  readonly rows: readonly OfAnyTable<
    { [Name in keyof Tables]: DifferingRow<Name, Tables[Name]> },
    DifferingRow
  >[];
  /** The log index of the state to which the rows lead. */
  readonly index: LogIndex;
}

/** One step of the stream below a view. */
export interface ViewUpdate<Tables = AnyTables> {
  /** Whether a load begins. Its rows replace all earlier ones. */
  readonly reset: boolean;
  /** The rows to put or to delete, each once. A deletion may name a row that the stream has not had. */
  readonly rows: readonly ViewRow<Tables>[];
  /** With `isComplete`, this is the log index of the state. */
  readonly index: LogIndex;
  /** Whether the rows since the last reset are one state of the database. */
  readonly isComplete: boolean;
}

/**
 * A copy of some rows of a database that keeps itself current. A loop over it first gets all rows, and then differences, which are
 * merged if the loop is slow. Leaving a loop does not close the view.
 */
export interface View<Tables = AnyTables> extends AsyncIterable<ViewDifference<Tables>>, Disposable {
  /** The selected rows of one state that the database has had. After a final error, reading them throws that error. */
  readonly tables: { readonly [Name in keyof Tables]: ViewTable<KeyIn<Tables[Name]>, ValueIn<Tables[Name]>> };
  /** The log index of that state. */
  readonly index: LogIndex;
  /** Whether the copy follows the database. It takes up to 10 seconds to notice a frozen or cut-off node. */
  readonly isConnected: boolean;
  /**
   * Resolves when the copy has every command that was acknowledged before this call.
   * @throws RaftNodeError as a query does, or `aborted` if the view is closed
   */
  sync(options?: StateReadOptions): Promise<void>;
  /** Stops following, and ends the loops without an error. The copy keeps its last state. */
  close(): void;
}

/** What a user interface shows of a view. It stays the same object until one of its members changes. */
export interface ViewSnapshot<Tables = AnyTables> {
  /**
   * A table is a new object exactly when its rows have changed. No rows are copied, so the tables of an old snapshot have the current
   * rows too. After a final error, they keep their rows.
   */
  readonly tables: View<Tables>["tables"];
  /** Whether the copy follows the database. */
  readonly isConnected: boolean;
  /** The final error, if the view has failed. */
  readonly error: Error | undefined;
}

/** The result of `viewStore`. Its functions need no `this`. */
export interface ViewStore<Tables = AnyTables> {
  /** Calls the listener whenever there is a new snapshot, until the returned function is called. That does not close the view. */
  readonly subscribe: (listener: () => void) => () => void;
  /** Returns the current snapshot. */
  readonly getSnapshot: () => ViewSnapshot<Tables>;
}

/** A member of `db.views`. It resolves once the copy is complete. */
export type ViewFunction<Input, Tables> = (...args: Arguments<Input, ViewOptions>) => Promise<View<Tables>>;

/** Maps the name of each view to the types of its `input` and its `tables`. */
export type ViewsOf<M extends TypedMachine> = M["types"] extends { readonly views: infer Views }
  ? Views
  : unknown;
export type InputOfView<Types> = Types extends { readonly input: infer Input } ? Input : never;
export type TablesOfView<Types> = Types extends { readonly tables: infer Tables } ? Tables : never;

/**
 * Gives an interface the member `views` only if the machine has views, because the object has it only then. An interface
 * cannot extend a conditional type. But without views the two halves contradict each other, and so add no member.
 */
export type ViewsMember<M extends TypedMachine, Functions> = ViewsOr<M, Functions, 0> &
  ViewsOr<M, Functions, 1>;

/** The last branch makes the member optional while `M` is a type parameter. */
type ViewsOr<M extends TypedMachine, Functions, Otherwise> = Pick<
  M["types"] extends { readonly views: unknown }
    ? {
        /** One function for each view of the database, as in `await views.ofBroker(7)`. */
        readonly views: Functions;
      }
    : M["types"] extends object
      ? { readonly views: Otherwise }
      : { readonly views?: unknown },
  "views"
>;
