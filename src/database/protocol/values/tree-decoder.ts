// Decodes a tree of objects, arrays and leaves without changing its parsed JSON, so that one parse can serve many readers.

import { type Fields, isObject } from "./object-kinds.js";
import { decodeLeaf, UNDECODED } from "./value-decoder.js";

/** It bounds the call stack. */
const MAX_DEPTH = 16;

/** Returns a new value, or `UNDECODED` if the JSON is too deep or has another container or a shared object. */
export function decodeTree(json: unknown, levels: number = MAX_DEPTH): unknown {
  if (!isObject(json)) return json;
  if (levels < 1) return UNDECODED;
  if (Array.isArray(json)) return decodeItems(json.slice(), levels - 1);
  return Object.hasOwn(json, "$") ? decodeLeaf(json as Fields) : decodeFields({ ...json }, levels - 1);
}

function decodeItems(items: unknown[], levels: number): unknown {
  for (let at = 0; at < items.length; at += 1) {
    if (!isObject(items[at])) continue;
    const item = decodeTree(items[at], levels);
    if (item === UNDECODED) return UNDECODED;
    items[at] = item;
  }
  return items;
}

function decodeFields(fields: Fields, levels: number): unknown {
  for (const key in fields) {
    if (!isObject(fields[key]) || !Object.hasOwn(fields, key)) continue;
    const field = decodeTree(fields[key], levels);
    if (field === UNDECODED) return UNDECODED;
    fields[key] = field;
  }
  return fields;
}
