// Adds the prefix of a namespace to its keys in requests, and removes it from keys in responses.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { invalidArgument } from "../../client/error.js";
import type { KeyRangeSchema } from "../../gen/raftnode/kv_pb.js";
import { shown } from "../../util/shown.js";

/**
 * Selects one key, a prefix, or an interval of keys in UTF-8 byte order. `end` is exclusive, and an empty or absent bound is
 * open.
 */
export type KeySelection =
  | { readonly key: string }
  | { readonly prefix: string }
  | { readonly start?: string | undefined; readonly end?: string | undefined };

export class KeySpace {
  constructor(readonly prefix: string) {}

  /** Returns the nested key space of the keys that start with `prefix`. */
  part(prefix: string): KeySpace {
    return new KeySpace(this.prefix + requireText(prefix, "prefix"));
  }

  /** Adds the prefix. An empty key stays empty, so that the store still rejects it. */
  toStored(key: string): string {
    return requireText(key, "key") === "" ? "" : this.prefix + key;
  }

  /** Removes the prefix that `toStored` added. */
  fromStored(key: string): string {
    return key.slice(this.prefix.length);
  }

  range(keys: KeySelection): MessageInitShape<typeof KeyRangeSchema> {
    requireOneForm(keys);
    if ("key" in keys) return { range: { case: "key", value: this.toStored(keys.key) } };
    if ("prefix" in keys) {
      return { range: { case: "prefix", value: this.prefix + requireText(keys.prefix, "prefix") } };
    }
    const { start = "", end = "" } = keys;
    requireText(start, "start");
    requireText(end, "end");
    if (this.prefix !== "" && start === "" && end === "") {
      return { range: { case: "prefix", value: this.prefix } };
    }
    const last = end === "" ? prefixEnd(this.prefix) : this.prefix + end;
    return { range: { case: "interval", value: { start: this.prefix + start, end: last } } };
  }
}

export const WHOLE_STORE = new KeySpace("");

/**
 * Rejects non-strings, because every missing value would otherwise become the same key, "undefined".
 * @throws PlacementError `invalidArgument`
 */
export function requireText(value: unknown, name: string): string {
  if (typeof value === "string") return value;
  throw invalidArgument(`${name} must be a string, got ${shown(value)}`);
}

const BOUNDS = ["key", "prefix", "start", "end"];

/**
 * Rejects a selection that mixes forms or has a misspelt field. Ignoring a field could delete more keys than intended.
 * @throws PlacementError `invalidArgument`
 */
function requireOneForm(keys: KeySelection): void {
  const given = BOUNDS.filter((name) => Reflect.get(keys, name) !== undefined);
  const isInterval = !given.includes("key") && !given.includes("prefix");
  const names = Object.keys(keys);
  // An unknown field may be the misspelt name of a missing bound.
  const isMisspelt = given.length < 2 && names.some((name) => !BOUNDS.includes(name));
  if (isInterval ? !isMisspelt : given.length === 1) return;
  throw invalidArgument(
    `keys are selected by { key }, { prefix } or { start, end }, not by { ${names.join(", ")} }`,
  );
}

const LAST_BEFORE_SURROGATES = 0xd7ff;
const FIRST_AFTER_SURROGATES = 0xe000;
const LAST_CODE_POINT = 0x10ffff;

/** Returns the first string after all strings with this prefix, in UTF-8 (code point) order, or "" if there is none. */
function prefixEnd(prefix: string): string {
  const characters = Array.from(prefix);
  while (characters.length > 0) {
    const last = characters.pop()?.codePointAt(0) ?? LAST_CODE_POINT;
    if (last === LAST_CODE_POINT) continue;
    const next = last === LAST_BEFORE_SURROGATES ? FIRST_AFTER_SURROGATES : last + 1;
    return characters.join("") + String.fromCodePoint(next);
  }
  return "";
}
