// Translates between the indexes that a release declares and those that the catalog stores.

import type { DatabaseSchema } from "../../machine.js";
import type { DeclaredIndex } from "../../tables/table-definition.js";
import { hasSameFields, type IndexSpec, labelOf } from "../catalog.js";

/** A unique index is stored as two: one orders the rows, and the other has their claims. */
export function specsOf({ tables }: DatabaseSchema): IndexSpec[] {
  return [...tables].flatMap(([table, indexes]) =>
    Object.entries(indexes).flatMap(([name, index]) => [
      orderedSpec(table, index),
      ...(index.unique ? [{ table, fields: index.fields, unique: name }] : []),
    ]),
  );
}

/** Returns the indexes that may omit only the rows without their first field. */
export function gaplessSpecsOf({ tables }: DatabaseSchema): IndexSpec[] {
  return [...tables].flatMap(([table, indexes]) =>
    Object.values(indexes).flatMap((index) => (index.nulls === "omit" ? [] : orderedSpec(table, index))),
  );
}

/** `nulls: "omit"` only decides which calls are refused, so it is not stored. */
export function orderedSpec(table: string, { fields, nulls }: DeclaredIndex): IndexSpec {
  return nulls === "first" ? { table, fields, nulls } : { table, fields };
}

/** Returns this release's name for a unique index, or else the one under which it was created. */
export function nameOfUnique(schema: DatabaseSchema, spec: IndexSpec): string {
  return declaredUniqueName(schema, spec) ?? spec.unique ?? labelOf(spec);
}

/** Returns undefined unless this release declares a unique index with these fields. */
function declaredUniqueName({ tables }: DatabaseSchema, spec: IndexSpec): string | undefined {
  const { table } = spec;
  return Object.entries(tables.get(table) ?? {}).find(
    ([, { fields, unique }]) => unique && hasSameFields({ table, fields }, spec),
  )?.[0];
}
