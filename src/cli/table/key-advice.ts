// Notices a key or a bound of the wrong type. Only the application knows the types, so the first row stands for them.

import type { TableRow } from "../../gen/service_pb.js";
import { keyText } from "../../machine/tables/key-text.js";
import { parseJsonText } from "../../protocol/values/json-text.js";
import { KEY_HELP } from "./row-text.js";
import type { TableClient } from "./table-client.js";

/** Returns undefined if the table is empty, or if the key or bound has the types of the table's first key. */
export async function keyAdvice(
  tables: TableClient,
  table: string,
  key: unknown,
): Promise<string | undefined> {
  const row = await firstRow(tables, table, "");
  const first = row && parseJsonText(row.key);
  if (first === undefined || hasTypesOf(key, first)) return undefined;
  return `${keyText(key)} has another type than ${keyText(first)}, the first key of the table. A key is ${KEY_HELP}`;
}

/** Like `keyAdvice`, for a bound in an index. */
export async function indexAdvice(
  tables: TableClient,
  table: string,
  index: string,
  bound: unknown,
): Promise<string | undefined> {
  const row = await firstRow(tables, table, index);
  if (row === undefined) return undefined;
  const { indexes = [] } = (await tables.list()).find(({ name }) => name === table) ?? {};
  const { fields = [] } = indexes.find(({ name }) => name === index) ?? {};
  const value: object = Object(parseJsonText(row.value));
  const first = fields.map((field) => Reflect.get(value, field) ?? null);
  if (hasTypesOf(bound, first)) return undefined;
  return `${keyText(bound)} has other types than ${keyText(first)}, the first values in the index`;
}

async function firstRow(tables: TableClient, table: string, index: string): Promise<TableRow | undefined> {
  for await (const [row] of tables.pages({ table, index }, 1)) return row;
  return undefined;
}

function hasTypesOf(key: unknown, other: unknown): boolean {
  if (!Array.isArray(key) || !Array.isArray(other)) return typeof key === typeof other;
  // A null says nothing about the type of its field.
  return key
    .slice(0, other.length)
    .every((part, at) => part === null || other[at] === null || sortsAs(part) === sortsAs(other[at]));
}

/** An index holds dates and booleans as numbers. */
function sortsAs(part: unknown): string {
  return part instanceof Date || typeof part === "boolean" ? "number" : typeof part;
}
