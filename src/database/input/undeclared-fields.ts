// Finds the fields of an input that a schema does not declare, so that two releases can compare theirs. No schema runs here, and
// the result depends only on the schema and the input, so equal releases always agree.

import { type DescMessage, fromBinary } from "@bufbuild/protobuf";
import { isReflectMessage, type ReflectMessage, reflect } from "@bufbuild/protobuf/reflect";
import { contentsOf, isObject, kindOf } from "../protocol/values/object-kinds.js";
import type { SchemaOutlines } from "./schema-outline.js";

/** Paths of fields, such as `filter.before`. The indexes of arrays and the keys of records are no part of a path. */
export type FieldPaths = ReadonlySet<string>;

export const NO_FIELDS: FieldPaths = new Set();

/**
 * Returns undefined if the schema describes none of the input's objects.
 * @param input is decoded
 * @param skipped these fields and their contents are left out
 */
export function undeclaredFields(
  outlines: SchemaOutlines,
  input: unknown,
  skipped: FieldPaths,
): FieldPaths | undefined {
  let found: Set<string> | undefined;
  const seen = new Set<object>();
  const visit = (value: unknown, parts: readonly object[], prefix: string): void => {
    if (!isObject(value) || parts.length === 0 || seen.has(value)) return;
    seen.add(value);
    const kind = kindOf(value);
    const all = parts.map((part) => outlines.of(part));
    if (kind !== "object" || all.every(({ fields }) => fields === undefined)) {
      const items = [...new Set(all.flatMap((outline) => outline.items))];
      if (items.length > 0) for (const item of contentsOf(value, kind)) visit(item, items, prefix);
      return;
    }
    found ??= new Set();
    const isLoose = all.some((outline) => outline.isLoose);
    for (const [name, field] of Object.entries(value)) {
      if (field === undefined || skipped.has(prefix + name)) continue;
      if (!all.some(({ fields }) => fields?.has(name) === true)) {
        if (!isLoose) found.add(prefix + name);
      } else if (isObject(field)) {
        visit(field, [...new Set(all.flatMap(({ fields }) => fields?.get(name) ?? []))], `${prefix}${name}.`);
      }
    }
  };
  visit(input, [outlines.root], "");
  return found;
}

/** Like `undeclaredFields`, for a protobuf message. Its paths consist of field numbers, and a reserved number counts as declared. */
export function undeclaredNumbers(schema: DescMessage, bytes: Uint8Array, skipped: FieldPaths): FieldPaths {
  const found = new Set<string>();
  const visit = (message: unknown, prefix: string): void => {
    if (!isReflectMessage(message)) return;
    const { reservedRange } = message.desc.proto;
    for (const { no } of message.getUnknown() ?? []) {
      const isReserved = reservedRange.some(({ start, end }) => no >= start && no < end);
      if (!isReserved && !skipped.has(prefix + no)) found.add(prefix + no);
    }
    for (const field of message.fields) {
      if (field.message === undefined || !message.isSet(field) || skipped.has(prefix + field.number))
        continue;
      const content: ReflectMessage | { values(): Iterable<unknown> } = Object(message.get(field));
      for (const item of isReflectMessage(content) ? [content] : content.values())
        visit(item, `${prefix}${field.number}.`);
    }
  };
  visit(reflect(schema, fromBinary(schema, bytes)), "");
  return found;
}
