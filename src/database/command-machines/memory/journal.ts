// Makes the changes of one command to a state in memory reversible, and admits only what a snapshot preserves exactly.
//
// The state never contains an object that user code can reach without a proxy. For each object that a handler adds, the state gets
// an empty shell. The handler keeps working with its own object, whose contents are copied into the shell at the commit.

import { types } from "node:util";
import { sameBytes } from "../../../util/bytes.js";
import { hash32 } from "../../../util/hash32.js";
import { hasFeature } from "../../formats.js";
import { type Budget, Cost } from "../../handlers/budget.js";
import {
  contentsOf,
  type Fields,
  fill,
  isLeaf,
  isObject,
  kindOf,
  notPlainData,
  type ObjectKind,
  overwriteLeaf,
  replaceContents,
  requireExact,
  shellOf,
} from "../../protocol/values/object-kinds.js";
import { locate, type Place } from "../../protocol/values/value-path.js";
import { Borrowed } from "./borrowed.js";
import { hashOfLeaf, NetChanges } from "./net-changes.js";
import { originOf, proxyOf } from "./proxies.js";
import { type Position, readOnlyError, type Scope, type Writer } from "./scope.js";
import type { TrackedState } from "./tracked-state.js";

/** A handler may append to a long string in every command, so only its length goes into the checksum. */
const MAX_HASHED_CHARS = 1_024;
/** An array that grows reserves this many more elements. So the shell of a short one starts with its length. */
const PLACEHOLDERS: readonly unknown[] = Array.from({ length: 16 }, () => 0);

export class Journal implements Scope, Writer {
  /** Covers the primitives that the command has stored, and the number of its changes. */
  checksum = 0;
  /** See `NetChanges`. It is set by the commit. */
  effectChecksum = 0;
  /** See `NetChanges.entryChecksum`. It is set by the commit. */
  entryChecksum = 0;
  wasTypeChecked = false;
  /** What the handler sees for each object of the state that it has reached or added. */
  readonly #exposed = new Map<object, object>();
  #exposedAfterEnd: WeakMap<object, object> | undefined;
  /** The object in the state for each one that the handler holds without a proxy: those it added, and copies of bytes and dates. */
  #stored: Map<object, object> | undefined;
  #borrowed: Borrowed | undefined;
  #netChanges: NetChanges | undefined;
  /** The handler's own objects, where it has stored them. */
  #adopted: Place[] | undefined;
  readonly #undo: (() => void)[] = [];
  readonly #checks: (() => void)[] = [];
  readonly #postponed: (() => void)[] = [];
  #isWritable = true;
  #hasEnded = false;

  /** @param state is told about the changes. A query needs none, because it ends with a rollback. */
  constructor(
    readonly format: number,
    private readonly budget: Budget,
    private readonly state?: Pick<TrackedState<unknown>, "preserve" | "share">,
  ) {}

  get hasChanges(): boolean {
    if (this.#undo.length > 0) return true;
    // The handler changes bytes and dates in its own copies.
    for (const [held, stored] of this.#stored ?? []) if (!isSameLeaf(held, stored)) return true;
    return false;
  }

  expose(stored: unknown, parent?: Position, key?: unknown, entry?: Position): unknown {
    if (!isObject(stored)) return stored;
    if (this.#hasEnded) return this.#exposeAfterEnd(stored);
    let exposed = this.#exposed.get(stored);
    if (exposed === undefined) {
      const kind = kindOf(stored);
      this.budget.allocate(sizeOf(stored, kind));
      exposed = isLeaf(kind)
        ? this.#exposeLeaf(stored, kind)
        : proxyOf(stored, kind, this, parent, key, entry);
      this.#exposed.set(stored, exposed);
    }
    return exposed;
  }

  storedFor(exposed: unknown): unknown {
    return isObject(exposed) ? (originOf(exposed)?.target ?? this.#stored?.get(exposed) ?? exposed) : exposed;
  }

  work(steps: number): void {
    if (!this.#hasEnded) this.budget.work(steps);
  }

  writer(target: object): Writer {
    if (!this.#isWritable) throw readOnlyError();
    this.state?.preserve(target);
    return this;
  }

  adopt(value: unknown, key?: unknown): unknown {
    try {
      if (hasFeature(this.format, "exactValues") && isObject(value) && !this.#isInState(value)) {
        this.#borrowed ??= new Borrowed((object) => this.#isInState(object), this.budget);
        this.#borrowed.add(value);
        this.#adopted ??= [];
        this.#adopted.push({ value, key });
      }
      return this.#admit(value);
    } catch (error) {
      throw locate(error, [{ value, key }]);
    }
  }

  record(undo?: () => void, slots = 0): void {
    this.budget.allocate(Cost.change + slots * Cost.slot);
    this.checksum = (this.checksum + 1) | 0;
    if (undo !== undefined) this.#undo.push(undo);
  }

  wrote(container: Position, key: unknown, value: unknown): void {
    this.#netChanges ??= new NetChanges();
    this.#netChanges.set(container, key, value);
  }

  deleted(container: Position, key: Position): void {
    this.#netChanges?.delete(container, key);
  }

  beforeCommit(check: () => void): void {
    this.#checks.push(check);
  }

  onCommit(change: () => void): void {
    this.#postponed.push(change);
  }

  /** Keeps the changes. @throws if the state would not be plain data, or the budget is exceeded; a rollback is still possible */
  commit(): void {
    this.budget.check();
    for (const check of this.#checks) check();
    try {
      // The map grows while it is walked, until it contains the nested objects too.
      for (const [held, stored] of this.#stored ?? []) {
        if (hasFeature(this.format, "exactValues")) this.#copy(held, stored);
        else this.#removeProxies(held);
      }
    } catch (error) {
      throw locate(error, this.#adopted ?? []);
    }
    // In format 1, an object that a handler has kept can change without a write.
    const ofWrites = hasFeature(this.format, "exactValues") ? this.#netChanges?.checksum() : this.checksum;
    this.effectChecksum = (this.effectChecksum + (ofWrites ?? 0)) | 0;
    if (hasFeature(this.format, "exactValues")) this.entryChecksum = this.#netChanges?.entryChecksum() ?? 0;
    for (const change of this.#postponed) change();
    this.#isWritable = false;
  }

  rollback(): void {
    for (const undo of this.#undo.splice(0).reverse()) undo();
    // Format 1 encoded the details of a rejection through new proxies.
    if (!hasFeature(this.format, "exactValues")) this.#exposed.clear();
    this.#isWritable = false;
  }

  /** Call it when the outcome has been encoded, which may contain the handler's own objects. */
  end(): void {
    this.#hasEnded = true;
    this.#borrowed?.restore();
  }

  protected isExposed(stored: object): boolean {
    return this.#exposed.has(stored);
  }

  #isInState(value: object): boolean {
    return originOf(value) !== undefined || this.#stored?.has(value) === true;
  }

  /** A proxy that outlives its handler leads only to other proxies, so it cannot change the state on one replica. */
  #exposeAfterEnd(stored: object): object {
    const kind = kindOf(stored);
    if (isLeaf(kind)) return shellOf(stored, kind);
    this.#exposedAfterEnd ??= new WeakMap();
    const proxy = this.#exposedAfterEnd.get(stored) ?? proxyOf(stored, kind, this);
    this.#exposedAfterEnd.set(stored, proxy);
    return proxy;
  }

  #exposeLeaf(stored: object, kind: ObjectKind): object {
    // No proxy announces the changes of bytes and dates.
    this.state?.preserve(stored);
    const copy = shellOf(stored, kind);
    if (hasFeature(this.format, "exactValues")) return this.#pair(copy, stored);
    this.record(() => overwriteLeaf(stored, copy));
    return stored;
  }

  #pair(held: object, stored: object): object {
    this.#exposed.set(stored, held);
    this.#stored ??= new Map();
    this.#stored.set(held, stored);
    return held;
  }

  #admit(value: unknown): unknown {
    if (typeof value === "function" || typeof value === "symbol")
      throw notPlainData(`a ${typeof value}`, value);
    if (!isObject(value)) {
      const size = primitiveSize(value);
      this.budget.allocate(size);
      this.checksum = (this.checksum + (size > MAX_HASHED_CHARS ? size : hash32(String(value)))) | 0;
      return value;
    }
    const origin = originOf(value);
    if (origin !== undefined) {
      if (origin.scope === this || !hasFeature(this.format, "exactValues"))
        return this.#referTo(origin.target);
      throw new TypeError("a part of a state that was read outside this command cannot be stored");
    }
    const known = this.#stored?.get(value);
    if (known !== undefined) return this.#referTo(known);
    if (!hasFeature(this.format, "exactValues") && this.#exposed.has(value)) return value;
    const stored = hasFeature(this.format, "exactValues") ? this.#newShell(value) : value;
    this.#pair(value, stored);
    return stored;
  }

  #referTo(stored: object): object {
    this.state?.share(stored);
    return stored;
  }

  #newShell(value: object): object {
    const kind = kindOf(value);
    this.budget.allocate(sizeOf(value, kind));
    return kind === "array" ? PLACEHOLDERS.slice(0, (value as unknown[]).length) : shellOf(value, kind);
  }

  #copy(held: object, stored: object): void {
    const kind = kindOf(stored);
    if (Array.isArray(held)) this.budget.allocate(held.length * Cost.slot);
    requireExact(held, kind);
    if (isLeaf(kind)) {
      if (sizeOf(held, kind) !== sizeOf(stored, kind))
        throw notPlainData("a Uint8Array that was resized", held);
      if (!isSameLeaf(held, stored)) this.effectChecksum = (this.effectChecksum + hashOfLeaf(held, 0)) | 0;
      this.onCommit(() => overwriteLeaf(stored, held));
      return;
    }
    requireUnfrozen(held);
    const contents = contentsOf(held, kind).map((item) => this.#admit(item));
    if (Array.isArray(stored)) {
      for (let at = 0; at < contents.length; at += 1) stored[at] = contents[at];
      if (stored.length > contents.length) stored.length = contents.length;
      return;
    }
    this.budget.allocate(contents.length * 2 * Cost.slot);
    fill(stored, kind, contents);
  }

  /** In format 1, an added object itself stays in the state. It may contain proxies, as in `state.list = state.list.filter(…)`. */
  #removeProxies(added: object): void {
    const kind = kindOf(added);
    if (kind === "object" || kind === "array") {
      requireUnfrozen(added);
      const fields = added as Fields;
      for (const key of Array.isArray(added) ? added.keys() : Object.keys(added)) {
        const value = fields[key];
        const stored = this.#admit(value);
        if (stored !== value) fields[key] = stored;
      }
    } else {
      replaceContents(
        added,
        kind,
        contentsOf(added, kind).map((item) => this.#admit(item)),
      );
    }
  }
}

/** Whether both are equal bytes or equal dates. */
function isSameLeaf(a: object, b: object): boolean {
  if (types.isUint8Array(a)) return types.isUint8Array(b) && sameBytes(a, b);
  return types.isDate(a) && types.isDate(b) && Object.is(a.getTime(), b.getTime());
}

function requireUnfrozen(value: object): void {
  if (!Object.isExtensible(value))
    throw new TypeError("a frozen object cannot be part of the state: store a copy");
}

/** Without the contents. */
function sizeOf(value: object, kind: ObjectKind): number {
  return Cost.object + (kind === "bytes" ? (value as Uint8Array).length : 0);
}

/** A string counts each time it is stored, as it does in a snapshot. */
function primitiveSize(value: unknown): number {
  if (typeof value === "bigint") return value.toString(16).length;
  return typeof value === "string" ? value.length : 0;
}
