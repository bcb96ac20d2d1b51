// The stored form of values that contain no others. plain-data.ts describes the tags.

import { notPlainData } from "./object-kinds.js";

/** This test is faster than `JSON.stringify` for a short string, such as a key. */
const NEEDS_NO_ESCAPE = /^[ !#-[\]-~]*$/;
const MAX_SHORT_LENGTH = 64;

/** @throws TypeError for a function or a symbol */
export function primitiveText(value: unknown): string {
  switch (typeof value) {
    case "string":
      return value.length <= MAX_SHORT_LENGTH && NEEDS_NO_ESCAPE.test(value)
        ? `"${value}"`
        : JSON.stringify(value);
    case "boolean":
      return String(value);
    case "number":
      if (Object.is(value, -0)) return tagged("number", "-0");
      return Number.isFinite(value) ? String(value) : tagged("number", String(value));
    case "bigint":
      return tagged("bigint", value.toString());
    case "undefined":
      return '{"$":"undefined"}';
    case "object":
      return "null";
    default:
      throw notPlainData(`a ${typeof value}`, value);
  }
}

export function tagged(kind: string, content: string): string {
  return `{"$":"${kind}","v":"${content}"}`;
}
