// Produces the text of `encodeValue` for a pinned state, piece by piece. Commands may run between two pieces.

import { isDeepStrictEqual } from "node:util";
import {
  isLeaf,
  isObject,
  kindOf,
  type ObjectKind,
  requireExact,
} from "../../protocol/values/object-kinds.js";
import { encodeValue } from "../../protocol/values/plain-data.js";
import { primitiveText } from "../../protocol/values/primitive-text.js";
import { locate } from "../../protocol/values/value-path.js";
import { ObjectMap } from "../../state/object-tables.js";
import type { PinnedValues } from "../../state/pinned-values.js";

/** Encoding or decoding a piece takes less than a millisecond. */
export const PIECE_CHARS = 16 * 1024;
const MAX_CACHED_NAMES = 1_024;
const LONG_ARRAY_ITEMS = 16_384;

export interface StateEncoding {
  /** See `EncodeOptions.isStrict`. */
  readonly isStrict?: boolean;
  /** Is called for each further reference to an object. */
  readonly onShared: (object: object) => void;
}

/** An object whose contents are being written. */
interface OpenObject {
  /** `fields` is a JSON object, and `pairs` has keys and values in turns. */
  readonly form: "array" | "fields" | "items" | "pairs";
  readonly keys: readonly unknown[];
  /** For an array, this is the live one. */
  readonly values: readonly unknown[];
  at: number;
}

const ENDS = { array: "]", fields: "}", items: "]}", pairs: "]}" } as const;

/** Yields pieces of at most twice `PIECE_CHARS`. @throws TypeError if the value is not plain data */
export function* encodeState(root: unknown, pin: PinnedValues, options: StateEncoding): Generator<string> {
  try {
    yield* piecesOf(root, new StateEncoder(pin, options));
  } catch (error) {
    throw locate(error, [{ value: root }]);
  }
}

function* piecesOf(root: unknown, encoder: StateEncoder): Generator<string> {
  for (let text = encoder.extend(encoder.begin(root)); text !== ""; text = encoder.extend("")) {
    while (text.length > 2 * PIECE_CHARS) {
      // UTF-8 cannot store half of a surrogate pair.
      const end = PIECE_CHARS + ((text.codePointAt(PIECE_CHARS - 1) ?? 0) > 0xffff ? 1 : 0);
      yield text.slice(0, end);
      text = text.slice(end);
    }
    yield text;
  }
}

class StateEncoder {
  /** The position in the order of visits, for the objects that may be visited again. */
  readonly #positions = new ObjectMap<number>();
  #visits = 0;
  readonly #open: OpenObject[] = [];
  readonly #names = new Map<unknown, string>();

  constructor(
    private readonly pin: PinnedValues,
    private readonly options: StateEncoding,
  ) {}

  /** Returns the text of a value, up to its contents. */
  begin(value: unknown): string {
    if (!isObject(value)) return primitiveText(value);
    const position = this.#positions.get(value);
    if (position !== undefined) {
      this.options.onShared(value);
      return `{"$":"ref","v":${position}}`;
    }
    if (this.pin.mustRemember(value, this.#open.length)) this.#positions.add(value, this.#visits);
    this.#visits += 1;
    const kind = kindOf(value);
    if (this.options.isStrict === true && !isLongPlainArray(value)) requireExact(value, kind);
    return this.#enter(value, kind);
  }

  /** Appends what follows, until the text is a full piece or the value ends. */
  extend(text: string): string {
    const stack = this.#open;
    while (stack.length > 0 && text.length < PIECE_CHARS) {
      const depth = stack.length;
      const open = stack[depth - 1] as OpenObject;
      const { form, keys } = open;
      const values = form === "array" ? this.pin.itemsOf(open.values) : open.values;
      const length = form === "pairs" ? 2 * values.length : values.length;
      for (; stack.length === depth && text.length < PIECE_CHARS; open.at += 1) {
        const { at } = open;
        if (at === length) {
          stack.pop();
          text += ENDS[form];
          break;
        }
        if (at > 0) text += ",";
        if (form === "fields") text += this.#nameText(keys[at]);
        text += this.begin(form === "pairs" ? (at % 2 === 0 ? keys : values)[at >>> 1] : values[at]);
      }
    }
    return text;
  }

  #enter(object: object, kind: ObjectKind): string {
    if (kind === "array") {
      this.#open.push({ form: "array", keys: [], values: object as unknown[], at: 0 });
      return "[";
    }
    const { keys, values } = this.pin.listOnce(object, kind);
    if (isLeaf(kind)) return encodeValue(values[0]);
    const tag = Object.getPrototypeOf(object) === null ? "bare" : kind;
    const isJson = tag === "object" && !keys.includes("$") && !keys.includes("__proto__");
    this.#open.push({ form: isJson ? "fields" : kind === "set" ? "items" : "pairs", keys, values, at: 0 });
    return isJson ? "{" : `{"$":"${tag}","v":[`;
  }

  #nameText(name: unknown): string {
    let text = this.#names.get(name);
    if (text === undefined) {
      if (this.#names.size === MAX_CACHED_NAMES) this.#names.clear();
      text = `${JSON.stringify(name)}:`;
      this.#names.set(name, text);
    }
    return text;
  }
}

/** Finds gaps and extra properties without creating a string for each index, as `requireExact` does. */
function isLongPlainArray(value: object): boolean {
  return Array.isArray(value) && value.length > LONG_ARRAY_ITEMS && isDeepStrictEqual(value, [...value]);
}
