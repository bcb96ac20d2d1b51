// The proxies through which handlers and queries see a state in memory. They write through to the real objects, and tell their
// scope how to undo each write. The cost depends on what is touched, not on the size of the state.

import { hasFeature } from "../../formats.js";
import {
  arrayWithGaps,
  contentsOf,
  extraProperties,
  type Fields,
  fill,
  isObject,
  isSameList,
  notPlainData,
  type ObjectKind,
  replaceContents,
  shellOf,
} from "../../protocol/values/object-kinds.js";
import { Entries, FieldCollection, setCollection } from "./entries.js";
import type { Position, Scope, Writer } from "./scope.js";

/** Reading this property of a proxy returns its handler. */
export const HANDLER = Symbol("handler");

/** Stands for the value of a deleted key in a checksum. */
const DELETED = Symbol("deleted");

/** Moving this many elements of an array counts as one step. */
const MOVES_PER_STEP = 1_024;
/** Longer lists are not passed as arguments, which live on the call stack. */
const MAX_ARGUMENTS = 1_024;

/** @param kind is not that of bytes or a date */
export function proxyOf(
  target: object,
  kind: ObjectKind,
  scope: Scope,
  parent?: Position,
  key?: unknown,
  entry?: Position,
): object {
  const handler =
    kind === "object" || kind === "array"
      ? handlerOf(target as Fields, scope)
      : new CollectionHandler(target as Set<unknown>, kind === "set", scope);
  handler.parent = parent;
  handler.key = key;
  handler.entry = entry;
  return handler.proxy;
}

/** Returns the traps of an object or array. @param proxy is given if it already exists */
export function handlerOf(target: Fields, scope: Scope, proxy?: Fields): ObjectHandler {
  return Array.isArray(target)
    ? new ArrayHandler(target, scope, proxy)
    : new ObjectHandler(target, scope, proxy);
}

/** Returns undefined unless the value is a proxy of a state. */
export function originOf(
  value: unknown,
): (Position & { readonly target: object; readonly scope: Scope }) | undefined {
  const handler = isObject(value) ? ((value as Fields)[HANDLER] as Handler<object> | undefined) : undefined;
  // An object can also inherit from a proxy.
  return handler?.proxy === value ? handler : undefined;
}

function unsupported(operation: string): TypeError {
  return new TypeError(`${operation} is not supported on the state: it must remain plain data`);
}

abstract class Handler<Target extends object> implements ProxyHandler<Target>, Position {
  readonly proxy: Target;
  parent: Position | undefined;
  key: unknown;
  entry: Position | undefined;

  constructor(
    readonly target: Target,
    readonly scope: Scope,
    proxy?: Target,
  ) {
    this.proxy = proxy ?? new Proxy(target, this);
  }

  defineProperty(): never {
    throw unsupported("Object.defineProperty");
  }

  setPrototypeOf(): never {
    throw unsupported("Object.setPrototypeOf");
  }
}

export class ObjectHandler extends Handler<Fields> {
  /** Most objects are only read, which needs none. */
  #entries: Entries | undefined;

  protected get entries(): Entries {
    this.#entries ??= new Entries(new FieldCollection(this.target), this.scope);
    return this.#entries;
  }

  get(target: Fields, key: string | symbol): unknown {
    if (key === HANDLER) return this;
    this.scope.work(1);
    const entries = this.#entries;
    if (entries === undefined ? Object.hasOwn(target, key) : entries.has(key))
      return this.scope.expose(entries === undefined ? target[key] : entries.get(key), this, key);
    // Without this, a key from a caller could reach Object.prototype.
    if (key === "__proto__") return undefined;
    return Reflect.get(Object.getPrototypeOf(target) ?? NOTHING, key, target);
  }

  has(target: Fields, key: string | symbol): boolean {
    return this.entries.has(key) || key in (Object.getPrototypeOf(target) ?? NOTHING);
  }

  ownKeys(target: Fields): (string | symbol)[] {
    // A new object sorts the keys that are integers, as the target will.
    const source = this.entries.isPostponing
      ? Object.fromEntries(Array.from(this.entries.keys(), (key) => [key, true]))
      : target;
    const keys = Reflect.ownKeys(source);
    this.scope.work(keys.length);
    return keys;
  }

  getOwnPropertyDescriptor(target: Fields, key: string | symbol): PropertyDescriptor | undefined {
    if (!this.entries.has(key)) return undefined;
    const own = Reflect.getOwnPropertyDescriptor(target, key);
    if (own?.enumerable === false) return own;
    const value = this.entries.get(key);
    // `Object.keys` asks for every descriptor, and must not pay for a proxy of every value.
    return isObject(value)
      ? { get: () => this.scope.expose(value, this, key), enumerable: true, configurable: true }
      : { value, writable: true, enumerable: true, configurable: true };
  }

  set(_: Fields, key: string | symbol, value: unknown): boolean {
    const writer = this.scope.writer(this.target);
    if (typeof key === "symbol") throw notPlainData("a symbol", key);
    writer.adopt(key);
    this.entries.set(key, writer.adopt(value, key), writer);
    writer.wrote(this, key, value);
    return true;
  }

  deleteProperty(_: Fields, key: string | symbol): boolean {
    const writer = this.scope.writer(this.target);
    if (this.entries.delete(key, writer)) writer.wrote(this, key, DELETED);
    return true;
  }

  preventExtensions(): never {
    throw unsupported("Object.freeze");
  }
}

const NOTHING: object = Object.create(null);

class ArrayHandler extends ObjectHandler {
  /** The lowest index at which there may be a gap. A handler may leave gaps for a while, as `pop` does. */
  #gapsFrom: number | undefined;

  get #array(): unknown[] {
    return this.target as Fields & unknown[];
  }

  override get(target: Fields, key: string | symbol): unknown {
    return ARRAY_METHODS.get(key) ?? super.get(target, key);
  }

  override set(target: Fields, key: string | symbol, value: unknown): boolean {
    const writer = this.scope.writer(this.target);
    if (key === "length") {
      this.#resize(Number(value), this.#array.length, writer);
      writer.wrote(this, key, Number(value));
      return Reflect.set(target, key, value);
    }
    if (isIndex(key))
      this.#resize(Math.max(Number(key) + 1, this.#array.length), this.#array.length + 1, writer);
    else if (hasFeature(writer.format, "exactValues")) throw extraProperties();
    return super.set(target, key, value);
  }

  override deleteProperty(target: Fields, key: string | symbol): boolean {
    const writer = this.scope.writer(this.target);
    if (key === "length") return false;
    this.entries.save(key, writer);
    if (isIndex(key)) this.#expectGaps(Number(key), writer);
    return delete target[key];
  }

  /** The built-in methods would move every element through the proxy. */
  splice(args: readonly unknown[]): unknown[] {
    const writer = this.scope.writer(this.target);
    if (args.length === 0 && hasFeature(writer.format, "exactValues")) return [];
    const array = this.#array;
    const offset = Math.trunc(args[0] as number) || 0;
    const from = offset < 0 ? Math.max(array.length + offset, 0) : Math.min(offset, array.length);
    const rest = array.length - from;
    const count = args.length < 2 ? rest : Math.min(Math.max(Math.trunc(Number(args[1])) || 0, 0), rest);
    const items = args.slice(2).map((item) => writer.adopt(item));
    this.scope.work(Math.ceil(rest / MOVES_PER_STEP));
    if (this.#gapsFrom !== undefined) this.#expectGaps(from, writer);
    let removed: unknown[] | undefined;
    writer.record(
      () => removed && unsplice(array, from, items.length, removed, writer),
      count + items.length,
    );
    const place = `${count} of ${array.length} from ${from}`;
    if (count > 0) writer.wrote(this, place, DELETED);
    for (const [at, item] of args.slice(2).entries()) writer.wrote(this, `${place} ${at}`, item);
    removed = array.splice(from, count, ...items);
    return removed.map((item) => this.scope.expose(item));
  }

  /** @param denseLength the greatest new length that leaves no gap */
  #resize(newLength: number, denseLength: number, writer: Writer): void {
    const array = this.#array;
    const { length } = array;
    // For an invalid length, the assignment throws.
    if (newLength === length || newLength !== newLength >>> 0) return;
    const removed = array.slice(newLength);
    const undo = (): void => {
      array.length = length - removed.length;
      for (const item of removed) array.push(item);
    };
    writer.record(undo, Math.abs(newLength - length));
    if (newLength > denseLength) this.#expectGaps(length, writer);
  }

  #expectGaps(from: number, writer: Writer): void {
    if (!hasFeature(writer.format, "exactValues")) return;
    if (this.#gapsFrom === undefined) {
      writer.beforeCommit(() => {
        const array = this.#array;
        for (let at = this.#gapsFrom ?? 0; at < array.length; at += 1)
          if (!(at in array)) throw arrayWithGaps();
      });
    }
    this.#gapsFrom = Math.min(from, this.#gapsFrom ?? from);
  }
}

function isIndex(key: string | symbol): boolean {
  return typeof key === "string" && String(Number(key) >>> 0) === key && key !== "4294967295";
}

function unsplice(
  array: unknown[],
  from: number,
  added: number,
  removed: unknown[],
  { format }: Writer,
): void {
  if (hasFeature(format, "exactValues") && removed.length <= MAX_ARGUMENTS)
    array.splice(from, added, ...removed);
  else for (const item of removed.concat(array.splice(from).slice(added))) array.push(item);
}

interface Proxied<H> {
  readonly [HANDLER]: H;
}

export const ARRAY_METHODS: ReadonlyMap<string | symbol, unknown> = new Map(
  Object.entries({
    splice(this: Proxied<ArrayHandler>, ...args: unknown[]): unknown[] {
      return this[HANDLER].splice(args);
    },
    shift(this: Proxied<ArrayHandler>): unknown {
      return this[HANDLER].splice([0, 1])[0];
    },
    unshift(this: Proxied<ArrayHandler> & unknown[], ...items: unknown[]): number {
      this[HANDLER].splice([0, 0, ...items]);
      return this.length;
    },
  }),
);

class CollectionHandler extends Handler<Set<unknown> | Map<unknown, unknown>> {
  readonly entries: Entries;

  constructor(
    target: Set<unknown> | Map<unknown, unknown>,
    private readonly isSet: boolean,
    scope: Scope,
  ) {
    super(target, scope);
    this.entries = new Entries(
      isSet ? setCollection(target as Set<unknown>) : (target as Map<unknown, unknown>),
      scope,
    );
  }

  get(target: Set<unknown> | Map<unknown, unknown>, key: string | symbol): unknown {
    if (key === HANDLER) return this;
    this.scope.work(1);
    if (key === "size") return target.size + this.entries.growth;
    const methods: Fields = this.isSet ? SET_METHODS : MAP_METHODS;
    if (Object.hasOwn(methods, key)) return methods[key];
    if (key === "constructor" || key === Symbol.toStringTag) this.scope.wasTypeChecked = true;
    const value: unknown = Reflect.get(target, key);
    const isMethod = typeof value === "function" && key !== "constructor";
    // Earlier formats must keep their results, in which the newer methods of a Map fail.
    if (!hasFeature(this.scope.format, "newerMapMethods"))
      return isMethod && this.isSet ? value.bind(new Set(this.proxy)) : value;
    if (!this.isSet && Object.hasOwn(INSERT_METHODS, key)) return INSERT_METHODS[key];
    const needsRealObject = isMethod && (this.isSet || (!(key in Object.prototype) && isNative(value)));
    return needsRealObject
      ? (...args: unknown[]) => this.#callOnCopy((copy) => value.apply(copy, args))
      : value;
  }

  /** Serves methods such as `union`, and those that runtimes will add. Its cost follows the size of the collection. */
  #callOnCopy(call: (copy: object) => unknown): unknown {
    const kind = this.isSet ? "set" : "map";
    const before = contentsOf(this.proxy, kind);
    const copy = shellOf(this.target, kind);
    fill(copy, kind, before);
    const result = call(copy);
    const after = contentsOf(copy, kind);
    if (!isSameList(before, after)) replaceContents(this.proxy, kind, after);
    return result === copy ? this.proxy : result;
  }

  set(): never {
    throw new TypeError("a Map or Set in the state cannot have properties: use its set or add method");
  }
}

function isNative(method: object): boolean {
  return Function.prototype.toString.call(method).includes("[native code]");
}

type ProxiedCollection = Proxied<CollectionHandler>;

/** See `Position.entry`. */
function entryAt(collection: Position, key: unknown, rank: number): Position | undefined {
  return isObject(key) ? { parent: collection, key: rank } : undefined;
}

function keys(this: ProxiedCollection): Generator<unknown> {
  const handler = this[HANDLER];
  const { entries, scope } = handler;
  return entries.map((key, _, rank) => scope.expose(key, undefined, undefined, entryAt(handler, key, rank)));
}

function values(this: ProxiedCollection): Generator<unknown> {
  const handler = this[HANDLER];
  const { entries, scope } = handler;
  return entries.map((key, value, rank) => scope.expose(value, handler, key, entryAt(handler, key, rank)));
}

function pairs(this: ProxiedCollection): Generator<[unknown, unknown]> {
  const handler = this[HANDLER];
  const { entries, scope } = handler;
  return entries.map((key, value, rank) => {
    const entry = entryAt(handler, key, rank);
    return [scope.expose(key, undefined, undefined, entry), scope.expose(value, handler, key, entry)];
  });
}

/** @param position stands for a key that is an object, because its contents may be of any size */
function noteDeletion(
  writer: Writer,
  collection: Position,
  key: unknown,
  position: Position | undefined,
): void {
  writer.wrote(collection, isObject(key) ? null : key, DELETED);
  if (position !== undefined) writer.deleted(collection, position);
}

const COLLECTION_METHODS = {
  keys,
  values,
  entries: pairs,
  has(this: ProxiedCollection, key: unknown): boolean {
    const { entries, scope } = this[HANDLER];
    return entries.has(scope.storedFor(key));
  },
  delete(this: ProxiedCollection, key: unknown): boolean {
    const { entries, scope, target } = this[HANDLER];
    const writer = scope.writer(target);
    const isDeleted = entries.delete(scope.storedFor(key), writer);
    if (isDeleted) noteDeletion(writer, this[HANDLER], key, originOf(key));
    return isDeleted;
  },
  clear(this: ProxiedCollection): void {
    const { entries, scope, target } = this[HANDLER];
    const writer = scope.writer(target);
    for (const [key, rank] of entries.map((key, _, rank) => [key, rank] as const)) {
      entries.delete(key, writer);
      noteDeletion(writer, this[HANDLER], key, entryAt(this[HANDLER], key, rank));
    }
  },
  forEach(
    this: ProxiedCollection,
    visit: (value: unknown, key: unknown, collection: unknown) => void,
    thisArg?: unknown,
  ): void {
    for (const [key, value] of pairs.call(this)) visit.call(thisArg, value, key, this);
  },
};

const MAP_METHODS = {
  ...COLLECTION_METHODS,
  [Symbol.iterator]: pairs,
  get(this: ProxiedCollection, key: unknown): unknown {
    const handler = this[HANDLER];
    const { entries, scope } = handler;
    const stored = scope.storedFor(key);
    if (!entries.has(stored)) return undefined;
    const origin = originOf(key);
    return scope.expose(entries.get(stored), handler, stored, origin?.entry ?? origin);
  },
  set(this: ProxiedCollection, key: unknown, value: unknown): unknown {
    const { entries, scope, target } = this[HANDLER];
    const writer = scope.writer(target);
    entries.set(writer.adopt(key), writer.adopt(value, key), writer);
    writer.wrote(this[HANDLER], key, value);
    return this;
  },
};

/** They exist on every runtime, so replicas agree while Node.js is upgraded. */
const INSERT_METHODS: Fields = {
  getOrInsert(this: Map<unknown, unknown>, key: unknown, value: unknown): unknown {
    if (!this.has(key)) this.set(key, value);
    return this.get(key);
  },
  getOrInsertComputed(
    this: Map<unknown, unknown>,
    key: unknown,
    compute: (key: unknown) => unknown,
  ): unknown {
    if (!this.has(key)) this.set(key, compute(key === 0 ? 0 : key));
    return this.get(key);
  },
};

const SET_METHODS = {
  ...COLLECTION_METHODS,
  [Symbol.iterator]: values,
  add(this: ProxiedCollection, value: unknown): unknown {
    const { entries, scope, target } = this[HANDLER];
    const writer = scope.writer(target);
    // A Set has no negative zero.
    const item = writer.adopt(value === 0 ? 0 : value);
    entries.set(item, item, writer);
    writer.wrote(this[HANDLER], value, true);
    return this;
  },
};
