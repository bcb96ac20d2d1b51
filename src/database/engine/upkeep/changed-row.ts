// Notices a backfill that changes the value that it was given, which has no effect without `put`.

import { contentsOf, isObject, kindOf } from "../../protocol/values/object-kinds.js";
import { decodeValue, encodeValue } from "../../protocol/values/plain-data.js";

/** Whether the value differs from its stored text by more than the order of arrays, because code also calls `sort` only to read. */
export function isChanged(value: unknown, stored: string): boolean {
  try {
    return encodeValue(value) !== stored && withSortedArrays(value) !== withSortedArrays(decodeValue(stored));
  } catch {
    // The value could be encoded when it was read. A circular one gets here only if its text differs.
    return true;
  }
}

function withSortedArrays(value: unknown): string {
  if (!isObject(value)) return encodeValue(value);
  const kind = kindOf(value);
  if (kind === "date" || kind === "bytes") return encodeValue(value);
  const contents = contentsOf(value, kind).map(withSortedArrays);
  return `${kind}(${kind === "array" ? contents.sort() : contents})`;
}
