// Makes changes to a state in memory reversible. A handler works on drafts: proxies that write through to the real objects and
// record how to undo each write. The cost depends on what the handler touches, not on the size of the state.

import { defineField, kindOf, notPlainData } from "../plain-data.js";

type Fields = Record<PropertyKey, unknown>;
type AnyMap = Map<unknown, unknown>;
type AnySet = Set<unknown>;
type Visitor = (value: unknown, key: unknown, collection: unknown) => void;

/** Reading this property of a draft returns the real object. */
const TARGET = Symbol("target");

function targetOf<T>(value: T): T {
  if (typeof value !== "object" || value === null) return value;
  return ((value as Fields)[TARGET] as T | undefined) ?? value;
}

export class Journal {
  #undo: (() => void)[] = [];
  /** The draft of each object that the command has reached. An object that the command added is its own draft. */
  #drafts = new Map<object, object>();
  #added: object[] = [];
  readonly #fieldTraps = fieldTraps(this);
  readonly #mapTraps = collectionTraps(mapMethods(this));
  readonly #setTraps = collectionTraps(setMethods(this));

  /** Returns what a handler sees in place of a value of the state. */
  draft<T>(value: T): T {
    if (typeof value !== "object" || value === null) return value;
    let draft = this.#drafts.get(value);
    if (draft === undefined) {
      draft = this.#newDraft(value);
      this.#drafts.set(value, draft);
    }
    return draft as T;
  }

  /** Returns what the state stores in place of a value from a handler. @throws TypeError if it is not plain data */
  adopt(value: unknown): unknown {
    if (typeof value === "function" || typeof value === "symbol") throw notPlainData(`a ${typeof value}`);
    if (typeof value !== "object" || value === null) return value;
    const target = targetOf(value);
    if (target === value && !this.#drafts.has(value)) {
      this.#drafts.set(value, value);
      this.#added.push(value);
    }
    return target;
  }

  record(undo: () => void): void {
    this.#undo.push(undo);
  }

  /** Keeps the changes. @throws TypeError if an added value is not plain data; the changes can still be rolled back */
  commit(): void {
    // The list grows while it is walked, until it contains the nested objects too.
    for (const object of this.#added) this.#adoptContents(object);
    this.#reset();
  }

  rollback(): void {
    for (const undo of this.#undo.reverse()) undo();
    this.#reset();
  }

  #reset(): void {
    if (this.#undo.length > 0) this.#undo = [];
    if (this.#added.length > 0) this.#added = [];
    this.#drafts = new Map();
  }

  #newDraft(value: object): object {
    switch (kindOf(value)) {
      case "object":
      case "array":
        return new Proxy(value as Fields, this.#fieldTraps);
      case "map":
        return new Proxy(value, this.#mapTraps);
      case "set":
        return new Proxy(value, this.#setTraps);
      // Native functions do not accept proxies of bytes and dates, so their contents are saved instead.
      case "bytes": {
        const before = new Uint8Array(value as Uint8Array);
        this.record(() => (value as Uint8Array).set(before));
        return value;
      }
      case "date": {
        const before = (value as Date).getTime();
        this.record(() => (value as Date).setTime(before));
        return value;
      }
    }
  }

  /** An added object may contain drafts, as in `state.list = state.list.filter(…)`. They must not stay in the state. */
  #adoptContents(object: object): void {
    const kind = kindOf(object);
    if (kind === "object" || kind === "array") {
      // A snapshot would restore it unfrozen, and that node would then accept writes that the others refuse.
      if (!Object.isExtensible(object))
        throw new TypeError("a frozen object cannot be part of the state: store a copy");
      const fields = object as Fields;
      for (const key of Array.isArray(object) ? object.keys() : Object.keys(object)) {
        const value = fields[key];
        const adopted = this.adopt(value);
        if (adopted !== value) fields[key] = adopted;
      }
    } else if (kind === "map") {
      const map = object as AnyMap;
      const entries = [...map];
      map.clear();
      for (const [key, value] of entries) map.set(this.adopt(key), this.adopt(value));
    } else if (kind === "set") {
      const set = object as AnySet;
      const items = [...set];
      set.clear();
      for (const item of items) set.add(this.adopt(item));
    }
  }
}

function fieldTraps(journal: Journal): ProxyHandler<Fields> {
  const arrayMethods = spliceMethods(journal);
  const save = (target: Fields, key: string): void => {
    const before = target[key];
    if (Object.hasOwn(target, key)) journal.record(() => defineField(target, key, before));
    else journal.record(() => delete target[key]);
  };
  const refuse = (operation: string) => (): never => {
    throw new TypeError(`${operation} is not supported on the state: it must remain plain data`);
  };
  return {
    get(target, key) {
      if (key === TARGET) return target;
      const value = target[key];
      if (typeof value === "function") return arrayMethods.get(value) ?? value;
      // Without this, a key from a caller could reach Object.prototype.
      if (key === "__proto__" && !Object.hasOwn(target, key)) return undefined;
      return journal.draft(value);
    },
    set(target, key, value) {
      if (typeof key === "symbol") throw notPlainData("a symbol");
      const adopted = journal.adopt(value);
      if (Array.isArray(target))
        saveLength(journal, target, key === "length" ? Number(value) : target.length);
      if (key !== "length" || !Array.isArray(target)) save(target, key);
      if (key === "__proto__") defineField(target, key, adopted);
      else target[key] = adopted;
      return true;
    },
    deleteProperty(target, key) {
      if (typeof key === "string") save(target, key);
      return delete target[key];
    },
    defineProperty: refuse("Object.defineProperty"),
    setPrototypeOf: refuse("Object.setPrototypeOf"),
    preventExtensions: refuse("Object.freeze"),
  };
}

function saveLength(journal: Journal, array: unknown[], newLength: number): void {
  const { length } = array;
  const removed = array.slice(newLength);
  journal.record(() => {
    array.length = length - removed.length;
    for (const item of removed) array.push(item);
  });
}

/** Replacements for the array methods that would otherwise move every element through the proxy. */
function spliceMethods(journal: Journal): ReadonlyMap<unknown, unknown> {
  function splice(this: unknown[], start = 0, ...rest: unknown[]): unknown[] {
    const array = targetOf(this);
    const offset = Math.trunc(start) || 0;
    const from = offset < 0 ? Math.max(array.length + offset, 0) : Math.min(offset, array.length);
    const count = rest.length === 0 ? array.length : Number(rest[0]);
    const items = rest.slice(1).map((item) => journal.adopt(item));
    const removed = array.splice(from, count, ...items);
    journal.record(() => {
      const tail = array.splice(from).slice(items.length);
      for (const item of removed.concat(tail)) array.push(item);
    });
    return removed.map((item) => journal.draft(item));
  }
  function shift(this: unknown[]): unknown {
    return splice.call(this, 0, 1)[0];
  }
  function unshift(this: unknown[], ...items: unknown[]): number {
    splice.call(this, 0, 0, ...items);
    return this.length;
  }
  return new Map<unknown, unknown>([
    [Array.prototype.splice, splice],
    [Array.prototype.shift, shift],
    [Array.prototype.unshift, unshift],
  ]);
}

function collectionTraps(methods: Fields): ProxyHandler<object> {
  return {
    get(target, key, draft: Iterable<unknown>) {
      if (key === TARGET) return target;
      if (Object.hasOwn(methods, key)) return methods[key];
      const value = (target as Fields)[key];
      // Methods such as `union` need a real Set, and do not change it.
      const isSetOperation = typeof value === "function" && key !== "constructor" && kindOf(target) === "set";
      return isSetOperation ? value.bind(new Set(draft)) : value;
    },
    set(): never {
      throw new TypeError("a Map or Set in the state cannot have properties: use its set or add method");
    },
  };
}

/** The methods that drafts of maps and sets have in common. */
const COLLECTION_METHODS = {
  has(this: AnySet, key: unknown): boolean {
    return targetOf(this).has(targetOf(key));
  },
  clear(this: AnySet): void {
    for (const key of targetOf(this).keys()) this.delete(key);
  },
  forEach(this: AnySet, visit: Visitor, thisArg?: unknown): void {
    for (const [key, value] of this.entries()) visit.call(thisArg, value, key, this);
  },
};

function* drafts(journal: Journal, values: Iterable<unknown>): Generator<unknown> {
  for (const value of values) yield journal.draft(value);
}

function* entryDrafts(journal: Journal, collection: AnyMap | AnySet): Generator<[unknown, unknown]> {
  for (const [key, value] of targetOf(collection).entries()) yield [journal.draft(key), journal.draft(value)];
}

function iterationMethods(journal: Journal): Fields {
  return {
    keys(this: AnySet): Iterable<unknown> {
      return drafts(journal, targetOf(this).keys());
    },
    values(this: AnySet): Iterable<unknown> {
      return drafts(journal, targetOf(this).values());
    },
    entries(this: AnySet): Iterable<unknown> {
      return entryDrafts(journal, this);
    },
  };
}

function mapMethods(journal: Journal): Fields {
  const save = (map: AnyMap, key: unknown): void => {
    const before = map.get(key);
    journal.record(before !== undefined || map.has(key) ? () => map.set(key, before) : () => map.delete(key));
  };
  const iteration = iterationMethods(journal);
  return {
    ...COLLECTION_METHODS,
    ...iteration,
    [Symbol.iterator]: iteration["entries"],
    get(this: AnyMap, key: unknown): unknown {
      return journal.draft(targetOf(this).get(targetOf(key)));
    },
    set(this: AnyMap, key: unknown, value: unknown): AnyMap {
      const map = targetOf(this);
      const adoptedKey = journal.adopt(key);
      save(map, adoptedKey);
      map.set(adoptedKey, journal.adopt(value));
      return this;
    },
    delete(this: AnyMap, key: unknown): boolean {
      const map = targetOf(this);
      save(map, targetOf(key));
      return map.delete(targetOf(key));
    },
  };
}

function setMethods(journal: Journal): Fields {
  const iteration = iterationMethods(journal);
  return {
    ...COLLECTION_METHODS,
    ...iteration,
    [Symbol.iterator]: iteration["values"],
    add(this: AnySet, value: unknown): AnySet {
      const set = targetOf(this);
      const item = journal.adopt(value);
      if (!set.has(item)) journal.record(() => set.delete(item));
      set.add(item);
      return this;
    },
    delete(this: AnySet, value: unknown): boolean {
      const set = targetOf(this);
      const item = targetOf(value);
      if (set.has(item)) journal.record(() => set.add(item));
      return set.delete(item);
    },
  };
}
