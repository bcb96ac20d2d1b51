// Finds the fields of an input that `expose.authorize` has set, by comparing it with what the caller has sent.

import { isDeepStrictEqual } from "node:util";
import { type Fields, isObject, setField } from "../../protocol/values/object-kinds.js";
import { copyResult, encodeValue } from "../../protocol/values/plain-data.js";

export interface HookField {
  readonly path: readonly string[];
  value: unknown;
  isRead: boolean;
}

interface WatchedInput {
  readonly copy: unknown;
  readonly fields: readonly HookField[];
}

/** A caller's input before the hook has changed it. A place is a path without the indexes of arrays, which a hook may filter or sort. */
interface Originals {
  readonly valuesAt: Map<string, Set<unknown>>;
  /** An object keeps its place if the hook moves it. */
  readonly placeOf: Map<object, string>;
}

const MAX_PLACE_LENGTH = 300;

function hasFields(value: unknown): value is Fields {
  return Array.isArray(value) ? value.some(isObject) : isRecord(value);
}

export function isRecord(value: unknown): value is Fields {
  return Object.prototype.toString.call(value) === "[object Object]";
}

/** Returns what the caller has sent. It shares those fields with the hook's argument that the hook has not changed in place. */
export function sentInput(decoded: unknown, given: unknown): unknown {
  if (isDeepStrictEqual(decoded, given)) return given;
  if (isRecord(decoded) && isRecord(given)) {
    for (const name of Object.keys(decoded))
      if (isDeepStrictEqual(decoded[name], given[name])) setField(decoded, name, given[name]);
  }
  return decoded;
}

/** Whether the hook has set only accepted fields. Unlike `watchedCopy`, it does not look into what the hook has passed on. */
export function setsOnly(
  accepts: (path: readonly string[]) => boolean,
  sent: unknown,
  allowed: unknown,
  path: readonly string[] = [],
): boolean {
  if (allowed === sent || allowed === undefined) return true;
  if (!hasFields(allowed)) return accepts(path);
  return Object.keys(allowed).every((name) =>
    setsOnly(accepts, Object(sent)[name], allowed[name], [...path, name]),
  );
}

function originalsOf(sent: unknown): Originals {
  const { valuesAt, placeOf }: Originals = { valuesAt: new Map(), placeOf: new Map() };
  const visit = (value: unknown, place: string): void => {
    if (hasFields(value)) {
      placeOf.set(value, place);
      for (const [name, item] of Object.entries(value)) visit(item, placeIn(value, place, name));
    } else valuesAt.set(place, (valuesAt.get(place) ?? new Set()).add(comparable(value)));
  };
  visit(sent, "");
  return { valuesAt, placeOf };
}

/** Only the end of a place is kept, because one long name would otherwise be repeated for every field below it. */
function placeIn(parent: Fields, place: string, name: string): string {
  return Array.isArray(parent) ? place : `${place}.${name}`.slice(-MAX_PLACE_LENGTH);
}

/** Lets a set find the copy of a value such as a Date. */
function comparable(value: unknown): unknown {
  try {
    return isObject(value) ? encodeValue(value) : value;
  } catch {
    return value;
  }
}

/** A schema may change a value in place, such as a Date. Only the hook can have added one that is not plain data. */
function copyIfPlain(value: unknown): unknown {
  try {
    return copyResult(value);
  } catch {
    return value;
  }
}

export function valueAt(root: unknown, path: readonly string[]): unknown {
  return path.reduce((value: unknown, name) => Object(value)[name], root);
}

/** Returns a copy of an input with other values in these fields, or undefined if it cannot be copied. */
export function copyWith(
  input: unknown,
  paths: readonly (readonly string[])[],
  newValue: () => unknown,
): unknown {
  const copy = copyIfPlain(input);
  if (copy === input) return undefined;
  for (const path of paths) setField(Object(valueAt(copy, path.slice(0, -1))), path.at(-1) ?? "", newValue());
  return copy;
}

/** Copies the input, with a getter for each field that the caller has not sent. */
export function watchedCopy(allowed: unknown, sent: unknown, isMessage: boolean): WatchedInput {
  const originals = originalsOf(sent);
  const fields: HookField[] = [];
  const copyOf = (value: unknown, path: readonly string[], ownPlace: string): unknown => {
    if (!hasFields(value)) return copyIfPlain(value);
    const copy: object = Array.isArray(value) ? [] : Object.create(Object.getPrototypeOf(value));
    for (const [name, item] of Object.entries(value)) {
      // protobuf-es takes an object with this property for complete, although the caller's release may lack a field.
      if (isMessage && name === "$typeName") continue;
      const field: HookField = { path: [...path, name], value: undefined, isRead: false };
      const place = placeIn(value, originals.placeOf.get(value) ?? ownPlace, name);
      field.value = copyOf(item, field.path, place);
      setField(copy, name, field.value);
      if (hasFields(item) || item === undefined || originals.valuesAt.get(place)?.has(comparable(item)))
        continue;
      fields.push(field);
      Object.defineProperty(copy, name, {
        get() {
          field.isRead = true;
          return field.value;
        },
        set: (next: unknown) => Reflect.set(field, "value", next),
      });
    }
    return copy;
  };
  return { copy: copyOf(allowed, [], ""), fields };
}
