// Shows a state in memory to everything but handlers and queries. A change made there would happen on one replica only.

import type { Copied } from "../definition.js";
import { isLeaf, isObject, kindOf, shellOf } from "../object-kinds.js";
import { copyValue } from "../plain-data.js";
import { originOf, proxyOf } from "./proxies.js";
import { readOnlyError, type Scope } from "./scope.js";

export class ReadOnlyViews implements Scope {
  readonly #proxies = new WeakMap<object, object>();
  /** Bytes and dates cannot be made read-only, so readers get copies. */
  #copies: WeakMap<object, object> | undefined;
  readonly #originals = new WeakMap<object, object>();

  expose(stored: unknown): unknown {
    if (!isObject(stored)) return stored;
    const known = this.#proxies.get(stored) ?? this.#copies?.get(stored);
    if (known !== undefined) return known;
    const kind = kindOf(stored);
    if (!isLeaf(kind)) {
      const proxy = proxyOf(stored, kind, this);
      this.#proxies.set(stored, proxy);
      return proxy;
    }
    const copy = shellOf(stored, kind);
    this.#copies ??= new WeakMap();
    this.#copies.set(stored, copy);
    this.#originals.set(copy, stored);
    return copy;
  }

  storedFor(exposed: unknown): unknown {
    return isObject(exposed) ? (this.#originals.get(exposed) ?? unwrap(exposed)) : exposed;
  }

  work(): void {}

  writer(): never {
    throw readOnlyError();
  }

  /** Call it when the state may have changed, and before each reader, who must not see what another did to a copy. */
  discardCopies(): void {
    this.#copies = undefined;
  }
}

/** Returns a copy of a view, and any other value as it is. */
export function detached<T>(value: T): Copied<T> {
  return (originOf(value) === undefined ? value : copyValue(value, unwrap)) as Copied<T>;
}

/** Returns the real object behind a view, which is faster to copy. */
export function unwrap(value: object): object {
  return originOf(value)?.target ?? value;
}
