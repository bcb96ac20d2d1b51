// The proxies through which queries scan a state in memory. A journal creates a proxy for each object and lists it in a map, which
// costs far more than reading the object. A wrapper is created once, stays with its object, and belongs to whichever query is running.

import { NEWEST_FORMAT } from "../../../protocol/machine-version.js";
import { Budget } from "../../handlers/budget.js";
import { type Fields, isObject } from "../../protocol/values/object-kinds.js";
import { Journal } from "./journal.js";
import { ARRAY_METHODS, HANDLER, handlerOf, type ObjectHandler } from "./proxies.js";

/** A wrapper takes up to 72 bytes for as long as its object exists, so a query leaves none on the first objects that it reaches. */
const OBJECTS_WITHOUT_WRAPPER = 256;
/** From this length on, a wrapper is small beside its array. */
const LONG_ARRAY = 32;

export class QueryJournal extends Journal {
  #reached = 0;
  /** The handlers of the wrappers from which the query has deleted a field. Only they know that it is gone. */
  deleting: Map<Fields, ObjectHandler> | undefined;

  constructor() {
    super(NEWEST_FORMAT, Budget.UNLIMITED);
  }

  /** Calls `query` while the wrappers belong to a new journal, and rolls back its changes. */
  static run<Result>(query: (journal: QueryJournal) => Result): Result {
    const outer = running;
    const journal = new QueryJournal();
    running = journal;
    try {
      return query(journal);
    } finally {
      running = outer;
      journal.rollback();
      journal.end();
    }
  }

  override expose(stored: unknown): unknown {
    if (!isObject(stored)) return stored;
    return Wrapped.find(stored) ?? (this.#needsWrapper(stored) ? Wrapped.add(stored) : super.expose(stored));
  }

  #needsWrapper(stored: object): boolean {
    this.#reached += 1;
    const isScan = this.#reached > OBJECTS_WITHOUT_WRAPPER;
    const isWorthwhile = Array.isArray(stored)
      ? isScan || stored.length >= LONG_ARRAY
      : isScan && Object.getPrototypeOf(stored) === Object.prototype;
    return isWorthwhile && !this.isExposed(stored) && Object.isExtensible(stored);
  }
}

/** Between queries, this journal has ended. So a wrapper that user code has kept cannot change the state. */
let running = new QueryJournal();
running.rollback();
running.end();

function identity(object: object): object {
  return object;
}

/** As a constructor, it returns its argument. So a subclass adds its fields to an existing object. */
const Existing = identity as typeof identity & (new (object: object) => object);

/** Works like a `WeakMap` without its table, which would be slow with millions of keys. No other code can see a private field. */
class Wrapped extends Existing {
  readonly #wrapper: object = new Proxy<object>(this, Array.isArray(this) ? ARRAY_TRAPS : OBJECT_TRAPS);

  static find(stored: object): object | undefined {
    return #wrapper in stored ? stored.#wrapper : undefined;
  }

  static add(stored: object): object {
    return new Wrapped(stored).#wrapper;
  }
}

const expose = (stored: unknown): unknown => running.expose(stored);

function handlerFor(target: Fields): ObjectHandler {
  return running.deleting?.get(target) ?? handlerOf(target, running, Wrapped.find(target) as Fields);
}

function read(target: Fields, key: string | symbol): unknown {
  if (running.deleting === undefined) {
    const value = target[key];
    if (value !== undefined && typeof value !== "object") return value;
    if (key !== HANDLER && key !== "__proto__") return expose(value);
  }
  return handlerFor(target).get(target, key);
}

const OBJECT_TRAPS: ProxyHandler<Fields> = {
  get: read,
  has: (target, key) => handlerFor(target).has(target, key),
  ownKeys: (target) => handlerFor(target).ownKeys(target),
  getOwnPropertyDescriptor: (target, key) => handlerFor(target).getOwnPropertyDescriptor(target, key),
  set: (target, key, value) => handlerFor(target).set(target, key, value),
  deleteProperty(target, key) {
    const handler = handlerFor(target);
    const isDeleted = handler.deleteProperty(target, key);
    running.deleting = (running.deleting ?? new Map()).set(target, handler);
    return isDeleted;
  },
  defineProperty: (target) => handlerFor(target).defineProperty(),
  setPrototypeOf: (target) => handlerFor(target).setPrototypeOf(),
  preventExtensions: (target) => handlerFor(target).preventExtensions(),
};

/** Reading this property of a wrapper returns its array. */
const ARRAY = Symbol("array");

const ARRAY_TRAPS: ProxyHandler<Fields> = {
  ...OBJECT_TRAPS,
  get: (target, key) => (key === ARRAY ? target : (WRAPPER_METHODS.get(key) ?? read(target, key))),
};

class ElementIterator implements Iterator<unknown> {
  #at = 0;

  constructor(private array: readonly unknown[]) {}

  next(): IteratorResult<unknown> {
    const done = this.#at >= this.array.length;
    if (done) this.array = [];
    return { done, value: done ? undefined : expose(this.array[this.#at++]) };
  }
}
Object.setPrototypeOf(ElementIterator.prototype, Object.getPrototypeOf([].values()));

type Method = (this: unknown, ...args: unknown[]) => unknown;
/** Does the work of a built-in method on the array behind a wrapper. */
type Shortcut = (builtIn: Method, array: unknown[], args: unknown[], wrapper: unknown) => unknown;

const visit: Shortcut = (builtIn, array, [callback, thisArg], wrapper) =>
  builtIn.call(
    array,
    typeof callback === "function"
      ? (item: unknown, at: number) => callback.call(thisArg, expose(item), at, wrapper)
      : callback,
  );

const reduce: Shortcut = (builtIn, array, args, wrapper) => {
  const [callback, initial] = args;
  if (typeof callback !== "function" || args.length < 2) return builtIn.apply(wrapper, args);
  const step = (result: unknown, item: unknown, at: number): unknown =>
    callback(result, expose(item), at, wrapper);
  return builtIn.call(array, step, initial);
};

const search: Shortcut = (builtIn, array, [item, from]) => builtIn.call(array, running.storedFor(item), from);

function methods(names: readonly (string | symbol)[], shortcut: Shortcut): [string | symbol, Method][] {
  return names.map((name) => {
    const builtIn: Method = Reflect.get(Array.prototype, name);
    function method(this: unknown, ...args: unknown[]): unknown {
      const array = (this as Fields | undefined)?.[ARRAY];
      return Array.isArray(array) ? shortcut(builtIn, array, args, this) : builtIn.apply(this, args);
    }
    return [name, method];
  });
}

/** The built-in methods would call two traps for each element, with its index as a string. */
const WRAPPER_METHODS: ReadonlyMap<string | symbol, unknown> = new Map([
  ...ARRAY_METHODS,
  ...methods([Symbol.iterator, "values"], (_, array) => new ElementIterator(array)),
  ...methods(["every", "findIndex", "flatMap", "forEach", "map", "some"], visit),
  ...methods(["find"], (...call) => expose(visit(...call))),
  ...methods(["filter"], (...call) => (visit(...call) as unknown[]).map(expose)),
  ...methods(["reduce"], reduce),
  ...methods(["includes", "indexOf"], search),
]);
