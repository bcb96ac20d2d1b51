// Declares a table and its indexes.

import type { Mistake } from "../../protocol/typed/mistake.js";
import { shown } from "../../util/shown.js";
import type { KeyPart, TableKey } from "./table-keys.js";

/** The types of a table's keys and values. */
export interface TableDefinition<Key extends TableKey = TableKey, Value = unknown> {
  readonly kind: "table";
  /** Carries the types. It has no value at run time. */
  readonly types?: { readonly key: Key; readonly value: Value };
}

/** What an indexed field can hold. A row with any other value in the field is not in the index. */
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

/** The result of `table()`. */
export interface TableBuilder<Key extends TableKey, Value, Indexes = unknown>
  extends TableDefinition<Key, Value> {
  /** The fields of each index, by its name. */
  readonly indexes: Indexes;
  /**
   * Returns the table with a further index, which orders the rows by these top-level fields of their values. Only a database
   * supports indexes. A new one is built in the background.
   *
   * @example
   * tables: { sessions: table<string, Session>().index("byExpiry", ["expiresAt"]) }
   */
  index<
    const Name extends string,
    const Fields extends readonly [
      IndexableField<Value> | Mistake<IndexAdvice>,
      ...(IndexableField<Value> | Mistake<IndexAdvice>)[],
    ],
  >(name: Name, fields: Fields): TableBuilder<Key, Value, Indexes & { readonly [_ in Name]: Fields }>;
}

export type IndexFields = Readonly<Record<string, readonly string[]>>;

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

  constructor(readonly indexes: IndexFields) {}

  index(name: unknown, fields: unknown, options?: unknown): DeclaredTable {
    if (typeof name !== "string" || !isFieldList(fields)) {
      throw new TypeError(
        `index takes a name and an array of field names, as in index("byZone", ["zone"]), but got ${shown(name)} and ${shown(fields)}`,
      );
    }
    if (options !== undefined)
      throw new TypeError(
        `the index ${name} takes no options: to keep a value unique, look it up in the handler`,
      );
    const path = fields.find((field) => field.includes("."));
    if (path !== undefined)
      throw new TypeError(
        `the index ${name} cannot have the nested field ${path}: copy it to the top level of the row`,
      );
    if (Object.hasOwn(this.indexes, name)) throw new TypeError(`the table has two indexes named ${name}`);
    return new DeclaredTable({ ...this.indexes, [name]: [...fields] });
  }
}

function isFieldList(fields: unknown): fields is readonly string[] {
  return Array.isArray(fields) && fields.length > 0 && fields.every((field) => typeof field === "string");
}

/** Returns undefined if `table()` has not made the definition. */
export function indexesOf(definition: unknown): IndexFields | undefined {
  return definition instanceof DeclaredTable ? definition.indexes : undefined;
}
