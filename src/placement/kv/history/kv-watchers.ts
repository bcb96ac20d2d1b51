// The waiting watches, indexed by their keys, so that a change costs nothing for the watches of other keys.

import type { Cancel } from "../../../node/ports.js";
import type { KeySpan } from "../kv-key-range.js";
import { WatchIntervals } from "./watch-intervals.js";

/** @param revision the first revision that concerns the watch since it began to wait; undefined if that is not known */
export type NotifyWatcher = (revision: bigint | undefined) => void;

interface Watcher {
  readonly notify: NotifyWatcher;
  changedAt: bigint | undefined;
}

export class KvWatchers {
  readonly #all = new Set<Watcher>();
  readonly #byKey = new Map<string, Set<Watcher>>();
  readonly #byInterval = new WatchIntervals<Watcher>();
  #changed: Watcher[] = [];

  get size(): number {
    return this.#all.size;
  }

  /** The watcher is notified of the first change only. The caller must always cancel it in the end. */
  add(span: KeySpan, notify: NotifyWatcher): Cancel {
    const watcher: Watcher = { notify, changedAt: undefined };
    const remove =
      span.key === undefined ? this.#byInterval.add(span, watcher) : this.#addKey(span.key, watcher);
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
    this.#byInterval.visit(key, markAll);
  }

  /** Notifies the watchers of the keys that have changed since the last call. */
  notify(): void {
    const changed = this.#changed;
    if (changed.length === 0) return;
    this.#changed = [];
    for (const { notify, changedAt } of changed) notify(changedAt);
  }

  /** Notifies every watcher, because any key may have changed or the store is closed. */
  notifyAll(revision?: bigint): void {
    this.#changed = [];
    for (const { notify } of [...this.#all]) notify(revision);
  }

  #mark(watcher: Watcher, revision: bigint): void {
    if (watcher.changedAt !== undefined) return;
    watcher.changedAt = revision;
    this.#changed.push(watcher);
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
