// Turns parsed JSON into the value that it stands for. plain-data.ts describes the tags.

import { type Fields, fill, isObject, kindOf } from "./object-kinds.js";
import { asBuffer, fromBase64 } from "./platform.js";

/** One array of all objects would be copied in a single step whenever it grows. */
const PAGE_OBJECTS = 8_192;

/** No value decodes to this, so it tells that a function has left the JSON to another one. */
export const UNDECODED: unique symbol = Symbol("undecoded");

/** Returns the value of a tagged object, or `UNDECODED` if that contains other values or refers to one. */
export function decodeLeaf({ $: kind, v: content }: Fields): unknown {
  switch (kind) {
    case "undefined":
      return undefined;
    case "number":
      return Number(content);
    case "bigint":
      return BigInt(String(content));
    case "date":
      return new Date(Number(content));
    case "bytes":
      return fromBase64(String(content));
    case "buffer":
      return asBuffer(fromBase64(String(content)));
    default:
      return UNDECODED;
  }
}

/** An array or object of the parsed JSON, whose values are being converted in place. */
interface OpenJson {
  readonly json: object;
  /** Undefined for an array. */
  readonly keys: readonly string[] | undefined;
  at: number;
  /** The object of which `json` lists the contents. */
  readonly shell: object | undefined;
}

/** Visits objects in the same order as the encoder. Successive calls continue one value, so they may refer to earlier objects. */
export class ValueDecoder {
  readonly #fullPages: object[][] = [];
  #page: object[] = [];
  readonly #open: OpenJson[] = [];

  /** @param onShared is called for each further reference to an object */
  constructor(private readonly onShared?: (object: object) => void) {}

  /** The object that has begun last. */
  get latest(): object | undefined {
    return this.#page.at(-1);
  }

  decode(json: unknown): unknown {
    const root = this.#begin(json);
    const stack = this.#open;
    while (stack.length > 0) {
      const open = stack[stack.length - 1] as OpenJson;
      if (!this.#convert(open)) continue;
      stack.pop();
      if (open.shell !== undefined) fill(open.shell, kindOf(open.shell), open.json as unknown[]);
    }
    return root;
  }

  /** Continues up to the next object. Returns true if there is none. */
  #convert(open: OpenJson): boolean {
    const { json, keys } = open;
    const { length } = keys ?? (json as unknown[]);
    for (let { at } = open; at < length; at += 1) {
      const item = keys === undefined ? (json as unknown[])[at] : (json as Fields)[keys[at] as string];
      if (!isObject(item)) continue;
      open.at = at + 1;
      const value = this.#begin(item);
      if (value !== item) (json as Fields)[keys?.[at] ?? at] = value;
      return false;
    }
    return true;
  }

  /** Returns the value, whose contents are converted later. */
  #begin(json: unknown): unknown {
    if (!isObject(json)) return json;
    if (Array.isArray(json) || !Object.hasOwn(json, "$")) return this.#enter(json, undefined);
    const leaf = decodeLeaf(json as Fields);
    if (leaf !== UNDECODED) return isObject(leaf) ? this.#visit(leaf) : leaf;
    const { $: kind, v: content } = json as Fields;
    switch (kind) {
      case "ref":
        return this.#referenced(Number(content));
      case "set":
        return this.#enter(content as unknown[], new Set());
      case "map":
        return this.#enter(content as unknown[], new Map());
      case "bare":
        return this.#enter(content as unknown[], Object.create(null));
      case "object":
        return this.#enter(content as unknown[], {});
      default:
        throw new TypeError(`unknown kind of stored value: ${String(kind)}`);
    }
  }

  #enter(json: object, shell: object | undefined): object {
    if (shell !== undefined && !Array.isArray(json))
      throw new TypeError("the contents of a stored value are not a list");
    this.#open.push({ json, keys: Array.isArray(json) ? undefined : Object.keys(json), at: 0, shell });
    return this.#visit(shell ?? json);
  }

  #visit(value: object): object {
    if (this.#page.length === PAGE_OBJECTS) {
      this.#fullPages.push(this.#page);
      this.#page = [];
    }
    this.#page.push(value);
    return value;
  }

  #referenced(position: number): object | undefined {
    const number = Math.floor(position / PAGE_OBJECTS);
    const page = number === this.#fullPages.length ? this.#page : this.#fullPages[number];
    const object = page?.[position % PAGE_OBJECTS];
    if (object !== undefined) this.onShared?.(object);
    return object;
  }
}
