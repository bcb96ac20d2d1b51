// The fast path of encoding, for a small tree of ordinary objects, arrays and dates. It calls no getter and enters no proxy, so
// nobody can tell that it has looked at a value that it then leaves to the general encoder.

import { isGlobalDate, isObject } from "./object-kinds.js";
import { types } from "./platform.js";
import { primitiveText, tagged } from "./primitive-text.js";

/** These limits bound the call stack, and the work that is wasted on a value that turns out to be large. */
const MAX_DEPTH = 16;
const MAX_OBJECTS = 256;
const MAX_MEMBERS = 2_048;
const MAX_CHARACTERS = 64 * 1024;
const MAX_KEY_LENGTH = 64;
const MAX_LABELS = 1_024;

const isEnumerable = Object.prototype.propertyIsEnumerable;
/** This method is several times faster than `Object.getOwnPropertyDescriptor` for an array's element. */
export const lookUpGetter: (key: PropertyKey) => unknown = Reflect.get(Object.prototype, "__lookupGetter__");

/** Returns the stored form, or undefined if the value needs the general encoder. */
export function smallValueText(value: unknown, isStrict: boolean, maxDepth = MAX_DEPTH): string | undefined {
  return new Writer(isStrict).textOf(value, Math.min(maxDepth, MAX_DEPTH));
}

/** The text before the value of a field, if that is the first of its object or a later one. */
interface Labels {
  readonly first: string;
  readonly later: string;
}

/** The rows of a table repeat the same few keys. */
const knownLabels = new Map<string, Labels>();

/** Returns undefined for a key that needs the general encoder. */
function labelsOf(key: string): Labels | undefined {
  if (key.length > MAX_KEY_LENGTH) return undefined;
  const known = knownLabels.get(key);
  if (known !== undefined) return known;
  // `encodeAndCopy` could not assign a key of `Object.prototype` if the program has frozen that.
  if (key === "$" || key === "__proto__" || key in Object.prototype) return undefined;
  if (knownLabels.size >= MAX_LABELS) knownLabels.clear();
  // Unlike a concatenation, `join` gives a string in one piece.
  const after = (separator: string): string => [separator, primitiveText(key), ":"].join("");
  const labels = { first: after("{"), later: after(",") };
  knownLabels.set(key, labels);
  return labels;
}

/** Each method returns undefined to give up. */
class Writer {
  readonly #visited: object[] = [];
  #members = 0;
  #characters = 0;

  constructor(private readonly isStrict: boolean) {}

  /** @param levels how deeply objects may still be nested */
  textOf(value: unknown, levels: number): string | undefined {
    if (isObject(value)) return this.#objectText(value, levels);
    if (typeof value === "function" || typeof value === "symbol") return undefined;
    if (typeof value === "string") this.#characters += value.length;
    return this.#characters > MAX_CHARACTERS ? undefined : primitiveText(value);
  }

  #objectText(value: object, levels: number): string | undefined {
    const visited = this.#visited;
    if (levels < 1 || types.isProxy(value) || visited.includes(value) || visited.push(value) > MAX_OBJECTS)
      return undefined;
    const prototype: unknown = Object.getPrototypeOf(value);
    if (Array.isArray(value))
      return prototype === Array.prototype ? this.#arrayText(value, levels - 1) : undefined;
    if (prototype === Object.prototype) return this.#fieldsText(value, levels - 1);
    if (!isGlobalDate(value) || Reflect.ownKeys(value).length > 0) return undefined;
    return tagged("date", String((value as Date).getTime()));
  }

  #arrayText(array: readonly unknown[], levels: number): string | undefined {
    const { length } = array;
    // The one further key is `length`.
    if (!this.#admit(length) || (this.isStrict && Reflect.ownKeys(array).length !== length + 1))
      return undefined;
    let text = "[";
    for (let at = 0; at < length; at += 1) {
      if (lookUpGetter.call(array, at) !== undefined) return undefined;
      if (this.isStrict && !isEnumerable.call(array, at)) return undefined;
      const item = array[at];
      // Undefined may stand for a setter without a getter.
      const itemText = item === undefined ? undefined : this.textOf(item, levels);
      if (itemText === undefined) return undefined;
      text += at === 0 ? itemText : `,${itemText}`;
    }
    return `${text}]`;
  }

  #fieldsText(object: object, levels: number): string | undefined {
    const keys = Object.getOwnPropertyNames(object);
    if (!this.#admit(keys.length) || (this.isStrict && Object.getOwnPropertySymbols(object).length > 0))
      return undefined;
    let text = "";
    for (const key of keys) {
      const field = Object.getOwnPropertyDescriptor(object, key);
      if (field?.enumerable !== true || !Object.hasOwn(field, "value")) return undefined;
      const labels = labelsOf(key);
      if (labels === undefined) return undefined;
      const fieldText = this.textOf(field.value, levels);
      if (fieldText === undefined) return undefined;
      text += (text === "" ? labels.first : labels.later) + fieldText;
    }
    return text === "" ? "{}" : `${text}}`;
  }

  #admit(members: number): boolean {
    this.#members += members;
    return this.#members <= MAX_MEMBERS;
  }
}
