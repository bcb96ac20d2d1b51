// The waiting watches, indexed by their keys, so that a change costs nothing for the watches of other keys.

import type { Cancel } from "../../../util/clock.js";
import { type Interval, IntervalTree } from "../../../util/interval-tree.js";
import { keyBytes } from "../kv-key.js";
import type { KeySpan } from "../kv-key-range.js";

/** @param revision the first revision that concerns the watch since it began to wait, or the next revision if none does */
export type NotifyWatcher = (revision: bigint) => void;

interface Watcher {
  readonly notify: NotifyWatcher;
  isChanged: boolean;
}

/** Greater than every byte. */
const NO_END = "\u0100";
const NOT_ASCII = /[\u0080-\uffff]/;

export class KvWatchers {
  readonly #all = new Set<Watcher>();
  readonly #byKey = new Map<string, Set<Watcher>>();
  readonly #byInterval = new IntervalTree<Watcher>();
  #changed: { readonly watcher: Watcher; readonly revision: bigint }[] = [];

  get size(): number {
    return this.#all.size;
  }

  /** The watcher is notified of the first change only. The caller must always cancel it in the end. */
  add(span: KeySpan, notify: NotifyWatcher): Cancel {
    const watcher: Watcher = { notify, isChanged: false };
    const remove =
      span.key === undefined
        ? this.#byInterval.add(intervalOf(span), watcher)
        : this.#addKey(span.key, watcher);
    this.#all.add(watcher);
    return () => {
      if (this.#all.delete(watcher)) remove();
    };
  }

  changed(key: string, revision: bigint): void {
    if (this.#all.size === 0) return;
    const markAll = (watchers: Iterable<Watcher> = []): void => {
      for (const watcher of watchers) this.#mark(watcher, revision);
    };
    markAll(this.#byKey.get(key));
    if (!this.#byInterval.isEmpty)
      this.#byInterval.visit(NOT_ASCII.test(key) ? keyBytes(key).toString("latin1") : key, markAll);
  }

  /** Notifies the watchers of the keys that have changed since the last call. */
  notify(): void {
    const changed = this.#changed;
    if (changed.length === 0) return;
    this.#changed = [];
    for (const { watcher, revision } of changed) watcher.notify(revision);
  }

  /** Notifies every watcher, because any key may have changed from `revision` on, or the store is closed. */
  notifyAll(revision: bigint): void {
    this.notify();
    for (const { notify } of [...this.#all]) notify(revision);
  }

  #mark(watcher: Watcher, revision: bigint): void {
    if (watcher.isChanged) return;
    watcher.isChanged = true;
    this.#changed.push({ watcher, revision });
  }

  #addKey(key: string, watcher: Watcher): Cancel {
    const watchers = this.#byKey.get(key) ?? new Set();
    this.#byKey.set(key, watchers.add(watcher));
    return () => {
      watchers.delete(watcher);
      if (watchers.size === 0) this.#byKey.delete(key);
    };
  }
}

function intervalOf({ start, end }: KeySpan): Interval {
  return { start: start.toString("latin1"), end: end?.toString("latin1") ?? NO_END };
}
