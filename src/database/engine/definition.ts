// The types with which users describe a database, and the types that are inferred from that description.

import type { Rejection } from "../../protocol/command-errors.js";
import type { Defined, Having, LoneBound, Mistake, Prefixed } from "../../protocol/mistake.js";
import type { CommandContext, CommandDefinition, InferredTypes } from "../definition.js";
import type { KeyOf, KeyPrefix, ReadonlyTable, Table, TableRangeOptions, ValueOf } from "../tables/table.js";
import type { FieldOf, IndexValue } from "../tables/table-definition.js";

/** Selects a range of keys in a table of a database. */
export interface DatabaseRangeOptions<Key, Value> extends TableRangeOptions<Key> {
  /** Continues after a row, which need not exist any more. It is the result of `cursor(row)`, or the `[key, value]` itself. */
  readonly after?: string | readonly [key: Key, value?: Value] | undefined;
}

type ValuesOf<Value, Fields, Null = never> = {
  readonly [At in keyof Fields]:
    | (unknown extends Value ? IndexValue : NonNullable<FieldOf<Value, Fields[At]>>)
    | Null;
};

/** The values of the fields of an index, in their declared order. */
export type IndexKey<Value, Index> = Index extends { readonly fields: infer Fields }
  ? ValuesOf<Value, Fields, Index extends { readonly nulls: "first" } ? null : never>
  : ValuesOf<Value, Index>;

/** The fields of an index that may be unique, and `never` for any other. */
type UniqueFields<Index> = Index extends { readonly fields: infer Fields; readonly unique?: infer Unique }
  ? "unique" extends keyof Index
    ? true extends Unique
      ? Fields
      : never
    : never
  : never;

/** Selects a range in an index. Each bound is an array with the values of the first fields, as in `{ prefix: ["eu"] }`. */
export interface IndexRangeOptions<Key, Value, Fields>
  extends Pick<TableRangeOptions<Key>, "reverse" | "limit"> {
  /** Selects the rows whose first fields equal these values. */
  readonly prefix?: KeyPrefix<IndexKey<Value, Fields>> | undefined;
  /** The lower bound, inclusive. */
  readonly start?: KeyPrefix<IndexKey<Value, Fields>> | undefined;
  /** The upper bound, exclusive. */
  readonly end?: KeyPrefix<IndexKey<Value, Fields>> | undefined;
  /** Continues after a row. It is the result of `cursor(row)`, or the `[key, value]` itself, whose value needs only the indexed fields. */
  readonly after?: string | readonly [key: Key, value: Partial<Value> | Value] | undefined;
}

export type IndexesOf<Definition> = Definition extends { readonly indexes: infer Indexes }
  ? Indexes
  : unknown;

/** Like `WritableTables`, for a helper that is generic over all tables. TypeScript infers `Tables` only from the same alias. */
export type DatabaseTransaction<Tables, _HasAll extends true = true> = {
  readonly [Name in keyof Tables]: WritableTables<Tables>[Name];
};

/** Like `ReadableTables`, for a helper that is generic over all tables. */
export type DatabaseReadTransaction<Tables, _HasAll extends true = true> = {
  readonly [Name in keyof Tables]: ReadableTables<Tables>[Name];
};

/** A secondary index, as queries see it. */
export interface ReadableIndex<Key, Value, Fields> {
  /**
   * Iterates lazily over the table's `[key, value]` pairs, in the order of the indexed fields and then of the key. While the index
   * is being built, the command or query waits. A row that the handler moves ahead in the index is not yielded again.
   */
  range<Given extends Having<"prefix">, Bound extends LoneBound = LoneBound>(
    options?: IndexRangeOptions<Key, Value, Fields> & Defined<"prefix", Given> & Prefixed<Bound>,
  ): IterableIterator<[Key, Value]>;
  /** Returns the number of rows that `range` would yield, without decoding them. */
  count<Given extends Having<"prefix">, Bound extends LoneBound = LoneBound>(
    options?: IndexRangeOptions<Key, Value, Fields> & Defined<"prefix", Given> & Prefixed<Bound>,
  ): number;
  /** Returns the position of a row in this index, for `after`. The text survives JSON and URLs. It is not encrypted. */
  cursor(row: readonly [key: Key, value: Partial<Value> | Value]): string;
  /** Returns the row of a unique index that has these values, one for each field, as in `get(["ada@example.com"])`. */
  get(
    values: [UniqueFields<Fields>] extends [never]
      ? Mistake<"get needs a unique index: use range">
      : ValuesOf<Value, UniqueFields<Fields>>,
  ): [Key, Value] | undefined;
}

/** A secondary index, as handlers see it. */
export interface WritableIndex<Key, Value, Fields> extends ReadableIndex<Key, Value, Fields> {
  /** Deletes the first rows of a range from the table, as many as fit one batch. Returns their number, so 0 means that none is left. */
  deleteBatch<Given extends Having<"prefix">, Bound extends LoneBound = LoneBound>(
    options?: IndexRangeOptions<Key, Value, Fields> & Defined<"prefix", Given> & Prefixed<Bound>,
  ): number;
}

/** A table of a database, as queries see it. */
export interface ReadableTable<Key, Value, Indexes = unknown> extends ReadonlyTable<Key, Value> {
  /** Iterates lazily over `[key, value]` pairs in key order. The table may be changed during the iteration. */
  range<Given extends Having<"prefix">, Bound extends LoneBound = LoneBound>(
    options?: DatabaseRangeOptions<Key, Value> & Defined<"prefix", Given> & Prefixed<Bound>,
  ): IterableIterator<[Key, Value]>;
  /** Returns the number of rows that `range` would yield, without decoding them. */
  count<Given extends Having<"prefix">, Bound extends LoneBound = LoneBound>(
    options?: DatabaseRangeOptions<Key, Value> & Defined<"prefix", Given> & Prefixed<Bound>,
  ): number;
  /** Returns the position of a row in this table, for `after`. The text survives JSON and URLs. It is not encrypted. */
  cursor(row: readonly [key: Key, value?: Value]): string;
  /** Returns an index that was declared with `table().index(name, fields)`. */
  index<Name extends keyof Indexes>(name: Name): ReadableIndex<Key, Value, Indexes[Name]>;
}

/** A table of a database, as handlers see it. Reads include the handler's own writes. */
export interface WritableTable<Key, Value, Indexes = unknown>
  extends ReadableTable<Key, Value, Indexes>,
    Pick<Table<Key, Value>, "put" | "delete"> {
  /**
   * Deletes the first rows of a range, as many as fit one batch. Returns their number, so 0 means that none is left. To delete a
   * large range, repeat the command until then.
   */
  deleteBatch<Given extends Having<"prefix">, Bound extends LoneBound = LoneBound>(
    options?: DatabaseRangeOptions<Key, Value> & Defined<"prefix", Given> & Prefixed<Bound>,
  ): number;
  /** Returns an index that was declared with `table().index(name, fields)`. */
  index<Name extends keyof Indexes>(name: Name): WritableIndex<Key, Value, Indexes[Name]>;
}

/** The first argument of the handlers of a database. Write it as `WritableTables<typeof tables>`. */
export type WritableTables<Tables> = {
  readonly [Name in keyof Tables]: WritableTable<
    KeyOf<Tables[Name]>,
    ValueOf<Tables[Name]>,
    IndexesOf<Tables[Name]>
  >;
};

/** The first argument of the queries of a database. Write it as `ReadableTables<typeof tables>`. */
export type ReadableTables<Tables> = {
  readonly [Name in keyof Tables]: ReadableTable<
    KeyOf<Tables[Name]>,
    ValueOf<Tables[Name]>,
    IndexesOf<Tables[Name]>
  >;
};

/** One command of a database: its input schema and its handler. */
export interface DatabaseCommand<State, Schema> {
  /**
   * A protobuf message schema, or a schema of a Standard Schema library such as zod or valibot. The leader validates the input with
   * it. Omit it for a command without input.
   */
  readonly input?: CommandDefinition<State, Schema>["input"] & {};
  /**
   * Changes the tables and returns the caller's result, or a rejection. It runs on the leader, and may be any synchronous code. It
   * can run again after a change of leader, but its writes take effect once. If it throws, the caller gets a `CommandFailed`.
   */
  readonly apply: CommandDefinition<State, Schema>["apply"];
}

/** Turns an asynchronous handler, an unknown option or a bare function, which inherits a method `apply`, into a type error. */
export type StrictCommands<Commands> = {
  readonly [Name in keyof Commands]: Commands[Name] extends (...args: never) => unknown
    ? Mistake<"a command must be an object, as in { input, apply }">
    : {
        readonly [Option in keyof Commands[Name]]: Option extends "apply"
          ? Synchronous<Commands[Name][Option]>
          : Option extends "input"
            ? unknown
            : Mistake<"a command has only the options input and apply">;
      };
};

/**
 * Accepts every result, and infers `Callback` only from a promise. A conditional type on the result would refuse the queries of
 * a generic function, whose results are type parameters.
 */
export type AnyResult<Callback> =
  { then(callback: Callback): unknown } | NonNullable<unknown> | null | undefined;

/** Is a type error if `AnyResult` has met a promise. */
export type NoPromise<Callback, Kind extends string> = [Callback] extends [never]
  ? unknown
  : Mistake<`${Kind} must not be async`>;

type Synchronous<Handler> = Handler extends (...args: never) => infer Result
  ? unknown extends Result
    ? unknown
    : [Extract<Result, PromiseLike<unknown>>] extends [never]
      ? unknown
      : Mistake<"a handler must not be async">
  : unknown;

/** A function that the leader calls once for each row of a table, in small batches between commands. */
export type Backfill<Tables, State = DatabaseTransaction<Tables>> = {
  readonly [Name in keyof Tables]: {
    /** The table whose rows are visited, in key order. */
    readonly table: Name;
    /** Writes to any table, as a handler does. If it throws, the backfill pauses in front of the row. */
    readonly apply: (
      tables: State,
      row: [key: KeyOf<Tables[Name]>, value: ValueOf<Tables[Name]>],
      context: Pick<CommandContext, "now" | "index">,
    ) => void;
  };
}[keyof Tables];

/** A row that a change has written or deleted. Comparing `table` narrows the types of `key` and `value`. */
export type RowChange<Tables> = {
  [Name in keyof Tables]: { readonly table: Name; readonly key: KeyOf<Tables[Name]> } & (
    | { readonly deleted: false; readonly value: ValueOf<Tables[Name]> }
    | { readonly deleted: true; readonly value: undefined }
  );
}[keyof Tables];

type ViolationsIn<Table, Indexes> = {
  [Index in keyof Indexes]: unknown extends Indexes[Index]
    ? never
    : [UniqueFields<Indexes[Index]>] extends [never]
      ? never
      : Rejection<"alreadyExists", { readonly table: Table; readonly index: Index }>;
}[keyof Indexes];

/**
 * The rejections of the unique indexes, which every command has. It is exported because declaration files name it. As a
 * distributive type that never yields `never`, it follows the constraint of `Tables` in a generic function.
 */
export type UniqueViolation<Tables> = Tables extends unknown
  ? {
      readonly rejection: {
        [Table in keyof Tables]: ViolationsIn<Table, IndexesOf<Tables[Table]>>;
      }[keyof Tables];
    }
  : never;

/** The types that are inferred from the definition of a database. It is exported because declaration files name it. */
export type DatabaseTypes<
  State,
  Commands,
  Queries,
  Rows,
  Backfills,
  Violation = unknown,
  Tables = unknown,
> = InferredTypes<State, Commands, Queries, Violation> & {
  readonly tables: Tables;
  readonly rows: Rows;
  readonly backfills: Backfills;
};
