// Decides whether a write may leave a row out of an index. The ranges that span such a row fail, and a unique index does not check
// it. The release's declarations decide, because its first writes can precede the stored index.

import { isDeepStrictEqual, types } from "node:util";
import type { DatabaseSchema } from "../../machine.js";
import { isObject } from "../../protocol/values/object-kinds.js";
import { decodeValue } from "../../protocol/values/plain-data.js";
import { rowName } from "../../tables/key-text.js";
import { tablePrefix } from "../../tables/table.js";
import type { DeclaredIndex } from "../../tables/table-definition.js";
import type { Warn } from "../warning-once.js";
import { orderedSpec } from "./declared-indexes.js";
import { gapOf } from "./index-gaps.js";
import { fieldOf, isIndexable } from "./index-records.js";

interface NamedIndex extends DeclaredIndex {
  readonly table: string;
  readonly name: string;
  /** Begins the keys of the table's rows. */
  readonly prefix: string;
}

/** Why a row is not in an index, although the declaration does not provide for that. */
interface Omission {
  readonly problem: string;
  readonly admitsDuplicates: boolean;
  /** Whether a write may leave the row so, in place of this one. */
  isToleratedAfter(old: unknown): boolean;
}

export class OmittedRows {
  readonly #indexes: readonly NamedIndex[];

  constructor(
    { tables }: DatabaseSchema,
    private readonly warnOnce: Warn,
  ) {
    this.#indexes = [...tables].flatMap(([table, indexes]) =>
      Object.entries(indexes).map(([name, index]) => ({ ...index, table, name, prefix: tablePrefix(table) })),
    );
  }

  /**
   * An earlier release may have stored a row that an index omits. It can still be edited.
   * @param rowOf decodes the written row, which a table without indexes does not need
   * @param before the stored text that it replaces
   * @throws TypeError if the write would newly hide the row
   */
  checkWrite(key: string, rowOf: () => unknown, before: string | undefined): void {
    for (const index of this.#indexes) {
      const omission = key.startsWith(index.prefix) ? omissionOf(index, rowOf()) : undefined;
      if (omission === undefined) continue;
      if (!omission.isToleratedAfter(decodeValue(before ?? ""))) throw new TypeError(omission.problem);
      this.#report(index, key, omission);
    }
  }

  /** Warns of an existing row that the build of a unique index cannot compare. */
  reportExisting(key: string, row: unknown): void {
    for (const index of this.#indexes) {
      const omission = key.startsWith(index.prefix) ? omissionOf(index, row) : undefined;
      if (omission !== undefined) this.#report(index, key, omission);
    }
  }

  #report({ table }: NamedIndex, key: string, { problem, admitsDuplicates }: Omission): void {
    if (admitsDuplicates) this.warnOnce({ table, row: rowName(table, key) }, problem);
  }
}

function omissionOf(index: NamedIndex, row: unknown): Omission | undefined {
  if (!isObject(row)) return undefined;
  const { table, name, fields, nulls, unique = false } = index;
  const invalid = unique ? invalidField(index, row) : undefined;
  if (invalid !== undefined) {
    return {
      problem:
        `the unique index ${name} of table ${table} cannot compare the field ${invalid} of a row, so it would admit duplicates: ` +
        'store null, a string such as bytes.toString("hex"), a boolean, a valid number or Date, or a bigint of up to 64 bits',
      admitsDuplicates: true,
      isToleratedAfter: (old) =>
        isObject(old) && fields.every((field) => isDeepStrictEqual(fieldOf(old, field), fieldOf(row, field))),
    };
  }
  const field = hidingField(index, row);
  if (field === undefined) return undefined;
  return {
    problem:
      `the index ${name} of table ${table} omits a row whose field ${field} is ${describeFlaw(fieldOf(row, field), index)}, ` +
      'or declare the index with { nulls: "omit" } if its ranges may miss that row',
    admitsDuplicates: false,
    // A unique index promises that a row with a null field conflicts with none, as for an optional email within a tenant.
    isToleratedAfter: (old) =>
      (unique && nulls === undefined) || (isObject(old) && hidingField(index, old) !== undefined),
  };
}

/** Returns a field that is neither null nor a value that an index can hold. */
function invalidField({ fields }: DeclaredIndex, row: object): string | undefined {
  return fields.find((field) => !isIndexable(fieldOf(row, field) ?? ""));
}

/** Returns the field that keeps a row out of an index, unless the index omits such rows on purpose. */
function hidingField(index: NamedIndex, row: object): string | undefined {
  return index.nulls === "omit" ? undefined : gapOf(orderedSpec(index.table, index), row)?.field;
}

function describeFlaw(value: unknown, { nulls }: DeclaredIndex): string {
  if (value === null && nulls === "first")
    return "missing, and has a name that every object inherits: store null in it";
  if (value === null) return 'null or missing: include the row with { nulls: "first" }';
  return isObject(value) && !types.isDate(value)
    ? "an object or an array: store a string, number, bigint, boolean or Date"
    : "NaN, an invalid Date or a bigint beyond 64 bits: store another value";
}
