// Recognizes the values whose stored form is what `JSON.stringify` returns, which is several times faster than our encoders.

import { type Fields, isObject } from "./object-kinds.js";
import { types } from "./platform.js";
import { lookUpGetter } from "./small-value.js";

/** It bounds the call stack. */
const MAX_DEPTH = 16;

/** Whether the value is a tree of ordinary objects and arrays that needs no tag. */
export function needsNoTags(value: unknown, visited = new Set<object>(), levels = MAX_DEPTH): boolean {
  if (typeof value === "number") return Number.isFinite(value) && !Object.is(value, -0);
  if (!isObject(value)) return value === null || typeof value === "string" || typeof value === "boolean";
  const { size } = visited;
  if (levels < 1 || types.isProxy(value) || visited.add(value).size === size || "toJSON" in value)
    return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  if (Array.isArray(value)) {
    if (prototype !== Array.prototype) return false;
    for (const item of value) if (!needsNoTags(item, visited, levels - 1)) return false;
    return true;
  }
  // `JSON.stringify` unwraps a boxed primitive, whatever its prototype is.
  if (prototype !== Object.prototype || Object.prototype.toString.call(value) !== "[object Object]")
    return false;
  for (const key in value) {
    // A getter would run twice, and could return something else the second time.
    if (key === "$" || key === "__proto__" || lookUpGetter.call(value, key) !== undefined) return false;
    if (!needsNoTags((value as Fields)[key], visited, levels - 1)) return false;
  }
  return true;
}
