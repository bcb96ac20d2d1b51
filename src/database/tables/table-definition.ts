// Declares a table and its indexes.

import type { Mistake } from "../../protocol/mistake.js";
import { shown } from "../../util/shown.js";
import { requireKnownOptions } from "../../util/unknown-option.js";
import type { KeyPart, TableKey } from "./table-keys.js";

/** The types of a table's keys and values. */
export interface TableDefinition<Key extends TableKey = TableKey, Value = unknown> {
  readonly kind: "table";
  /** Carries the types. It has no value at run time. */
  readonly types?: { readonly key: Key; readonly value: Value };
}

/** What an indexed field can hold. For any other value, see `IndexOptions.nulls`. */
export type IndexValue = KeyPart | boolean | Date;

/** The type of a field, in those shapes of a row that have it. */
export type FieldOf<Value, Name> = Value extends unknown
  ? Name extends keyof Value
    ? Value[Name]
    : never
  : never;

/** The names of the fields that an index can have. */
export type IndexableField<Value> = unknown extends Value
  ? string
  : Value extends object
    ? { [Name in keyof Value]-?: NonNullable<Value[Name]> extends IndexValue ? Name : never }[keyof Value]
    : never;

type IndexAdvice = "an index needs a top-level field that holds a string, number, bigint, boolean or Date";

/** The names of the later fields that a row with the first field can lack, or have a null in. */
export type NullableFields<Value, First, Later> = unknown extends Value
  ? never
  : Value extends unknown
    ? First extends keyof Value
      ? Later extends keyof Value
        ? unknown extends Value[Later]
          ? never
          : [Extract<Value[Later], null | undefined>] extends [never]
            ? never
            : Later
        : Later
      : never
    : never;

/** Is a type error if a field after the first can be null or missing, and the options do not say what becomes of such a row. */
export type NullsDecided<Value, Fields, Options> = Fields extends readonly [infer First, ...(infer Later)[]]
  ? [NullableFields<Value, First, Extract<Later, string>>] extends [never]
    ? unknown
    : Options extends { readonly nulls: "first" | "omit" }
      ? unknown
      : Mistake<'a later field can be null or missing: pass { nulls: "first" } or { nulls: "omit" }'>
  : unknown;

/** The options of an index. */
export interface IndexOptions {
  /**
   * Rejects a command with the code `alreadyExists` if it leaves two rows with equal values in the fields. A row with a null or
   * missing field conflicts with none. Default: false.
   */
  readonly unique?: boolean | undefined;
  /**
   * With `first`, null and missing fields sort before all values, and `null` is a valid bound. With `omit`, such rows are not in the
   * index. It is required if a field after the first can be null or missing. Default: a row without the first field is omitted.
   */
  readonly nulls?: "first" | "omit" | undefined;
}

/** The result of `table()`. */
export interface TableBuilder<Key extends TableKey, Value, Indexes = unknown>
  extends TableDefinition<Key, Value> {
  /** The fields of each index, by its name. An index with options has an object with them and its `fields`. */
  readonly indexes: Indexes;
  /**
   * Returns the table with a further index, which orders the rows by these top-level fields of their values. Only a database
   * supports indexes. A new one is built in the background.
   *
   * @example
   * tables: { sessions: table<string, Session>().index("byExpiry", ["expiresAt"]) }
   * @example
   * tables: { users: table<number, User>().index("byEmail", ["email"], { unique: true }) }
   */
  index<
    const Name extends string,
    const Fields extends readonly [
      IndexableField<Value> | Mistake<IndexAdvice>,
      ...(IndexableField<Value> | Mistake<IndexAdvice>)[],
    ],
    const Options extends IndexOptions | undefined = undefined,
  >(
    name: Name,
    fields: Fields & NoInfer<NullsDecided<Value, Fields, Options>>,
    options?: Options,
  ): TableBuilder<
    Key,
    Value,
    Indexes & {
      readonly [_ in Name]: Options extends IndexOptions
        ? NoInfer<Options> & { readonly fields: Fields }
        : Fields;
    }
  >;
}

export interface DeclaredIndex extends IndexOptions {
  readonly fields: readonly string[];
}

export type DeclaredIndexes = Readonly<Record<string, DeclaredIndex>>;

/**
 * Declares a table of a database or a durable machine. A key is a string, a number, a bigint or a tuple of those, of at most 1,024
 * bytes. A value is plain data, which includes protobuf messages.
 *
 * @example
 * tables: { topics: table<string, Topic>(), offsets: table<[topic: string, partition: number], bigint>() }
 */
export function table<Key extends TableKey, Value>(): TableBuilder<Key, Value>;
export function table(): TableDefinition {
  return new DeclaredTable({});
}

class DeclaredTable implements TableDefinition {
  readonly kind = "table";

  constructor(readonly indexes: Readonly<Record<string, readonly string[] | DeclaredIndex>>) {}

  index(name: unknown, fields: unknown, options?: unknown): DeclaredTable {
    if (typeof name !== "string" || !isFieldList(fields)) {
      throw new TypeError(
        `index takes a name and an array of field names, as in index("byZone", ["zone"]), but got ${shown(name)} and ${shown(fields)}`,
      );
    }
    const path = fields.find((field) => field.includes("."));
    if (path !== undefined)
      throw new TypeError(
        `the index ${name} cannot have the nested field ${path}: copy it to the top level of the row`,
      );
    if (Object.hasOwn(this.indexes, name)) throw new TypeError(`the table has two indexes named ${name}`);
    const index =
      options === undefined ? [...fields] : { ...checkOptions(name, options), fields: [...fields] };
    return new DeclaredTable({ ...this.indexes, [name]: index });
  }
}

function checkOptions(index: string, options: unknown): IndexOptions {
  if (typeof options !== "object" || options === null || Array.isArray(options))
    throw new TypeError(
      `the options of index ${index} must be an object, as in { unique: true }, but are ${shown(options)}`,
    );
  requireKnownOptions(options, { names: ["unique", "nulls"], owner: `the index ${index}` });
  const { unique, nulls }: { unique?: unknown; nulls?: unknown } = options;
  if (unique !== undefined && typeof unique !== "boolean")
    throw new TypeError(`the option unique of index ${index} must be a boolean, but is ${shown(unique)}`);
  if (nulls === undefined || nulls === "first" || nulls === "omit") return { unique, nulls };
  throw new TypeError(`the option nulls of index ${index} must be "first" or "omit", but is ${shown(nulls)}`);
}

function isFieldList(fields: unknown): fields is readonly string[] {
  return Array.isArray(fields) && fields.length > 0 && fields.every((field) => typeof field === "string");
}

/** Returns undefined if `table()` has not made the definition. */
export function indexesOf(definition: unknown): DeclaredIndexes | undefined {
  if (!(definition instanceof DeclaredTable)) return undefined;
  return Object.fromEntries(
    Object.entries(definition.indexes).map(([name, index]) => [
      name,
      "fields" in index ? index : { fields: index },
    ]),
  );
}
