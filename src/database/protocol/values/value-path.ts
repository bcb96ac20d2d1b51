// Finds the path of the property for which a value was refused, as in `packets[0].callback`. The path is kept beside the error,
// because a replicated handler may catch the error, and must then see the same message in every version.

import { abridged, shown } from "../../../util/shown.js";
import { messageOf } from "../../../util/thrown.js";
import { types } from "./platform.js";

/** A value, and the key under which it is held. The outermost value may have no key. */
export interface Place {
  readonly value: unknown;
  readonly key?: unknown;
  readonly parent?: Place | undefined;
}

const MAX_VISITS = 100_000;
const MAX_PATH_LENGTH = 200;
const IDENTIFIER = /^[A-Za-z_$][\w$]*$/;
const INDEX = /^\d+$/;

const refusals = new WeakMap<object, { readonly culprit: unknown; path?: string | undefined }>();

/** Records the part of a value that has caused an error. */
export function blame(error: TypeError, culprit: unknown): TypeError {
  refusals.set(error, { culprit });
  return error;
}

/** Records where the culprit of an error is within the roots, if it has one. Returns the error. */
export function locate(error: unknown, roots: readonly Place[]): unknown {
  const refusal = refusals.get(Object(error));
  if (refusal !== undefined) refusal.path = pathOf(find(refusal.culprit, roots)) || undefined;
  return error;
}

export function pathOfCulprit(error: unknown): string | undefined {
  return refusals.get(Object(error))?.path;
}

/** Returns the message of an error, preceded by the path that `locate` has found. */
export function messageWithPath(error: unknown): string {
  const path = pathOfCulprit(error);
  return path === undefined ? messageOf(error) : `${path}: ${messageOf(error)}`;
}

/** It calls no getter and enters no proxy, so a handler cannot notice it. */
function find(culprit: unknown, roots: readonly Place[]): Place | undefined {
  const places = [...roots];
  const visited = new Set<object>();
  // The loop appends to the array while iterating over it.
  for (const place of places) {
    const { value } = place;
    if (value === culprit) return place;
    if (typeof value !== "object" || value === null || types.isProxy(value) || visited.has(value)) continue;
    visited.add(value);
    for (const [key, item] of entriesOf(value)) {
      if (places.length >= MAX_VISITS) break;
      if (item === culprit || typeof item === "object") places.push({ value: item, key, parent: place });
    }
  }
  return undefined;
}

function* entriesOf(value: object): Iterable<readonly [key: unknown, item: unknown]> {
  if (types.isMap(value)) yield* Map.prototype.entries.call(value);
  else if (types.isSet(value)) yield* [...Set.prototype.values.call(value)].entries();
  else if (!ArrayBuffer.isView(value))
    for (const key of Object.keys(value)) yield [key, Object.getOwnPropertyDescriptor(value, key)?.value];
}

function pathOf(last: Place | undefined): string {
  let path = "";
  for (let place = last; place?.key !== undefined; place = place.parent) path = segmentOf(place.key) + path;
  return abridged(path.replace(/^\./, ""), MAX_PATH_LENGTH);
}

function segmentOf(key: unknown): string {
  if (typeof key === "object" || typeof key === "function") return "[…]";
  if (typeof key === "string" && IDENTIFIER.test(key)) return `.${key}`;
  return `[${typeof key === "string" && INDEX.test(key) ? key : shown(key)}]`;
}
