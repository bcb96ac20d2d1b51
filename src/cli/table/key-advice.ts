// Notices a key of the wrong type. Only the application knows the type of a table's keys, so an existing key stands for it.

import { keyText } from "../../machine/inspection/key-text.js";
import { parseJsonText } from "../../protocol/values/json-text.js";
import { KEY_HELP } from "./row-text.js";
import type { TableClient } from "./table-client.js";

/** Returns undefined if the table is empty, or if the key or bound has the types of the table's first key. */
export async function keyAdvice(
  tables: TableClient,
  table: string,
  key: unknown,
): Promise<string | undefined> {
  for await (const [row] of tables.pages({ table }, 1)) {
    const first = row && parseJsonText(row.key);
    if (first !== undefined && !hasTypesOf(key, first))
      return `${keyText(key)} has another type than ${keyText(first)}, the first key of the table. A key is ${KEY_HELP}`;
  }
  return undefined;
}

function hasTypesOf(key: unknown, other: unknown): boolean {
  if (!Array.isArray(key) || !Array.isArray(other)) return typeof key === typeof other;
  return key.slice(0, other.length).every((part, at) => typeof part === typeof other[at]);
}
