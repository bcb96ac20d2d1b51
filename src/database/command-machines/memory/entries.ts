// The entries of an object, a Map or a Set, as a handler sees them. A deleted key cannot be put back in its old position without
// rebuilding the whole collection, so deletions, and the additions that follow them, wait until the command is committed.

import { hasFeature } from "../../formats.js";
import { type Fields, setField } from "../../protocol/values/object-kinds.js";
import type { Scope, Writer } from "./scope.js";

/** The interface of a Map, which the other collections are adapted to. */
export interface Collection {
  has(key: unknown): boolean;
  get(key: unknown): unknown;
  set(key: unknown, value: unknown): unknown;
  delete(key: unknown): unknown;
  keys(): IterableIterator<unknown>;
  /** In the order of `keys`. */
  values?(): IterableIterator<unknown>;
}

export class FieldCollection implements Collection {
  constructor(private readonly fields: Fields) {}

  has(key: string): boolean {
    return Object.hasOwn(this.fields, key);
  }

  get(key: string): unknown {
    return this.fields[key];
  }

  set(key: string, value: unknown): void {
    setField(this.fields, key, value);
  }

  delete(key: string): void {
    delete this.fields[key];
  }

  keys(): IterableIterator<unknown> {
    return Reflect.ownKeys(this.fields).values();
  }
}

export function setCollection(set: Set<unknown>): Collection {
  return {
    has: (item) => set.has(item),
    get: (item) => item,
    set: (item) => set.add(item),
    delete: (item) => set.delete(item),
    keys: () => set.keys(),
  };
}

/** While it exists, the keys of the collection do not change. */
interface Postponed {
  readonly deleted: Set<unknown>;
  readonly appended: Map<unknown, unknown>;
  /** The keys of the collection as far as they have been iterated over, and the iterator for the others. */
  readonly listed: unknown[];
  unlisted: Iterator<unknown> | undefined;
  /** The listed keys before this position are deleted. A handler that keeps taking the first key does not pass them again. */
  head: number;
}

export class Entries {
  #postponed: Postponed | undefined;

  constructor(
    private readonly collection: Collection,
    private readonly scope: Scope,
  ) {}

  get isPostponing(): boolean {
    return this.#postponed !== undefined;
  }

  /** The number of entries that the collection itself does not count yet. */
  get growth(): number {
    return this.#postponed === undefined ? 0 : this.#postponed.appended.size - this.#postponed.deleted.size;
  }

  has(key: unknown): boolean {
    const postponed = this.#postponed;
    if (postponed === undefined) return this.collection.has(key);
    return postponed.appended.has(key) || (!postponed.deleted.has(key) && this.collection.has(key));
  }

  /** The key must exist. */
  get(key: unknown): unknown {
    const appended = this.#postponed?.appended;
    return appended?.has(key) === true ? appended.get(key) : this.collection.get(key);
  }

  set(key: unknown, value: unknown, writer: Writer): void {
    const postponed = this.#postponed;
    if (postponed !== undefined && (postponed.deleted.has(key) || !this.collection.has(key))) {
      writer.record();
      postponed.appended.set(key, value);
      return;
    }
    this.save(key, writer);
    this.collection.set(key, value);
  }

  delete(key: unknown, writer: Writer): boolean {
    if (!this.has(key)) return false;
    if (hasFeature(writer.format, "exactValues")) {
      writer.record();
      const { deleted, appended } = this.#postponed ?? this.#postpone(writer);
      if (!appended.delete(key)) deleted.add(key);
    } else {
      this.save(key, writer);
      this.collection.delete(key);
    }
    return true;
  }

  keys(): Generator<unknown> {
    return this.map((key) => key);
  }

  /**
   * Like the iterator of a Map, it sees the changes that are made meanwhile.
   * @param convert also gets the rank of the entry, which the deletions of this command do not change
   */
  *map<T>(convert: (key: unknown, value: unknown, rank: number) => T): Generator<T> {
    const { collection, scope } = this;
    const postponed = this.#postponed;
    // A second iterator is much faster than a lookup of each key.
    const values = postponed === undefined ? collection.values?.() : undefined;
    const cursor = { rank: 0 };
    for (const key of postponed === undefined ? collection.keys() : this.#fromHead(postponed, cursor)) {
      scope.work(1);
      const value = values === undefined ? collection.get(key) : values.next().value;
      if (this.#postponed?.deleted.has(key) !== true) yield convert(key, value, cursor.rank);
      cursor.rank += 1;
    }
    for (const [key, value] of this.#postponed?.appended ?? []) {
      scope.work(1);
      yield convert(key, value, cursor.rank);
      cursor.rank += 1;
    }
  }

  /** @param cursor is set to the rank of each key, because deleted ones may be skipped */
  *#fromHead(postponed: Postponed, cursor: { rank: number }): Generator<unknown> {
    const { listed, deleted } = postponed;
    postponed.unlisted ??= this.collection.keys();
    for (let at = postponed.head; ; at += 1) {
      cursor.rank = at;
      if (at === listed.length) {
        const next = postponed.unlisted.next();
        if (next.done === true) return;
        listed.push(next.value);
      }
      if (at === postponed.head && deleted.has(listed[at])) postponed.head += 1;
      else yield listed[at];
    }
  }

  /** Records how to put an entry back as it is now. */
  save(key: unknown, writer: Writer): void {
    const { collection } = this;
    const before = collection.get(key);
    writer.record(collection.has(key) ? () => collection.set(key, before) : () => collection.delete(key));
  }

  #postpone(writer: Writer): Postponed {
    const postponed: Postponed = {
      deleted: new Set(),
      appended: new Map(),
      listed: [],
      unlisted: undefined,
      head: 0,
    };
    writer.record(() => {
      this.#postponed = undefined;
    });
    writer.onCommit(() => {
      for (const key of postponed.deleted) this.collection.delete(key);
      for (const [key, value] of postponed.appended) this.collection.set(key, value);
      this.#postponed = undefined;
    });
    this.#postponed = postponed;
    return postponed;
  }
}
