// Makes a deep copy of plain data. An object that occurs twice is copied once.

import {
  contentsOf,
  type Fields,
  fill,
  isLeaf,
  isObject,
  kindOf,
  notPlainData,
  type ObjectKind,
  setField,
  shellOf,
} from "./object-kinds.js";
import { locate, messageWithPath, pathOfCulprit } from "./value-path.js";

/** Returns the object to read in place of another. */
export type Unwrap = (object: object) => object;

export class ValueCopier {
  readonly #copies = new Map<object, object>();
  /** The objects whose contents have not been copied yet. */
  readonly #pending: { readonly source: object; readonly copy: object; readonly kind: ObjectKind }[] = [];

  /**
   * @param directLevels down to this depth, ordinary objects and arrays are copied by recursion, and are not unwrapped. That is
   *   faster, but visits them in another order, which a replicated handler could notice.
   */
  constructor(
    private readonly unwrap: Unwrap,
    private readonly directLevels = 0,
  ) {}

  /** @throws TypeError if the value is not plain data */
  copy<T>(value: T): T {
    try {
      const root = this.#copyOf(value, this.directLevels) as T;
      for (let next = this.#pending.pop(); next !== undefined; next = this.#pending.pop()) {
        const { source, copy, kind } = next;
        if (Array.isArray(copy)) this.#copyItems(copy, 0);
        else if (kind === "object") this.#copyFields(source, copy, 0);
        else fill(copy, kind, this.#copyItems(contentsOf(source, kind), 0));
      }
      return root;
    } catch (error) {
      locate(error, [{ value }]);
      throw pathOfCulprit(error) === undefined ? error : new TypeError(messageWithPath(error));
    }
  }

  #copyOf(item: unknown, levels: number): unknown {
    if (typeof item === "function" || typeof item === "symbol") throw notPlainData(`a ${typeof item}`, item);
    if (!isObject(item)) return item;
    return (levels > 0 ? this.#copyDirectly(item, levels - 1) : undefined) ?? this.#copyLater(item);
  }

  /** Returns undefined for an object that is not ordinary. */
  #copyDirectly(source: object, levels: number): object | undefined {
    const known = this.#copies.get(source);
    if (known !== undefined) return known;
    const prototype: unknown = Object.getPrototypeOf(source);
    if (prototype === Object.prototype) return this.#copyFields(source, this.#note(source, {}), levels);
    if (prototype !== Array.prototype || !Array.isArray(source)) return undefined;
    return this.#copyItems(this.#note(source, [...source]), levels);
  }

  #copyLater(item: object): object {
    const source = this.unwrap(item);
    const known = this.#copies.get(source);
    if (known !== undefined) return known;
    const kind = kindOf(source);
    // An array that is filled by `push` reserves several times the memory of a short one.
    const copy = kind === "array" ? contentsOf(source, kind) : shellOf(source, kind);
    if (!isLeaf(kind)) this.#pending.push({ source, copy, kind });
    return this.#note(source, copy);
  }

  #note<Copy extends object>(source: object, copy: Copy): Copy {
    this.#copies.set(source, copy);
    return copy;
  }

  /** Replaces each item by its copy. */
  #copyItems(items: unknown[], levels: number): unknown[] {
    for (let at = 0; at < items.length; at += 1) items[at] = this.#copyOf(items[at], levels);
    return items;
  }

  #copyFields(source: object, copy: object, levels: number): object {
    for (const key of Object.keys(source)) setField(copy, key, this.#copyOf((source as Fields)[key], levels));
    return copy;
  }
}
