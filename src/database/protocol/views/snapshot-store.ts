// Presents a view as snapshots whose identity tells a user interface what has changed. They share the rows of the copy.

import { shown } from "../../../util/shown.js";
import { toError } from "../../../util/thrown.js";
import { isSame, type ViewCopy } from "./view-copy.js";
import type { ViewSnapshot, ViewStore } from "./view-types.js";

interface ObservedView {
  readonly copy: ViewCopy;
  /** The view's own tables, which throw after an error, only supply the names. */
  status(): ViewSnapshot;
  /** The listener is called whenever the copy or the status may have changed. */
  listen(listener: () => void): void;
  warn(problem: string): void;
}

export function snapshotStore(view: ObservedView): ViewStore {
  const getSnapshot = cachedSnapshots(view);
  const subscriptions = new Set<{ readonly listener: () => void }>();
  let announced = getSnapshot();
  view.listen(() => {
    const snapshot = getSnapshot();
    if (snapshot === announced) return;
    announced = snapshot;
    // A listener may subscribe or unsubscribe.
    for (const subscription of [...subscriptions]) {
      try {
        if (subscriptions.has(subscription)) subscription.listener();
      } catch (error) {
        view.warn(`has a listener that threw: ${toError(error).stack}`);
      }
    }
  });
  const subscribe: ViewStore["subscribe"] = (listener) => {
    if (typeof listener !== "function")
      throw new TypeError(`subscribe needs a function, but got ${shown(listener)}`);
    const subscription = { listener };
    subscriptions.add(subscription);
    return () => void subscriptions.delete(subscription);
  };
  return Object.freeze({ subscribe, getSnapshot });
}

function cachedSnapshots({ copy, status }: ObservedView): () => ViewSnapshot {
  /** The tables whose rows are those of the last snapshot. */
  const unchanged = new Set<string>();
  copy.observers.add({
    add(_, { before, after }) {
      if (unchanged.has(after.table) && !isSame(before, after)) unchanged.delete(after.table);
    },
  });
  let last: ViewSnapshot = Object.freeze({ tables: {}, isConnected: false, error: undefined });
  return () => {
    const { tables: selected, isConnected, error } = status();
    let { tables } = last;
    for (const name of Object.keys(selected)) {
      if (!unchanged.has(name)) tables = Object.freeze({ ...tables, [name]: copy.table(name) });
      unchanged.add(name);
    }
    if (tables !== last.tables || isConnected !== last.isConnected || error !== last.error)
      last = Object.freeze({ tables, isConnected, error });
    return last;
  };
}
