// Undoes what a handler does to its own objects after it has stored them. After `state.user = { ...DEFAULTS }`, the call
// `state.user.tags.push(tag)` also changes a constant of the module, which would then differ in a process that has restarted.

import { type Budget, Cost } from "../../handlers/budget.js";
import {
  contentsOf,
  isLeaf,
  isObject,
  isSameList,
  kindOf,
  type ObjectKind,
  overwriteLeaf,
  replaceContents,
  requireExact,
  shellOf,
} from "../../protocol/values/object-kinds.js";

interface Saved {
  readonly object: object;
  readonly kind: ObjectKind;
  /** The list contains a copy if the value is a byte array or a date. */
  readonly contents: readonly unknown[];
}

export class Borrowed {
  readonly #saved = new Map<object, Saved>();

  constructor(
    private readonly isInState: (object: object) => boolean,
    private readonly budget: Budget,
  ) {}

  /** Saves an object and everything in it. @throws TypeError if it is not plain data */
  add(root: object): void {
    const pending = [root];
    for (let object = pending.pop(); object !== undefined; object = pending.pop()) {
      if (this.#saved.has(object) || this.isInState(object)) continue;
      const kind = kindOf(object);
      const length = kind === "array" || kind === "bytes" ? (object as unknown[]).length : 0;
      this.budget.allocate(Cost.change + length * (kind === "array" ? Cost.slot : 1));
      const contents = isLeaf(kind) ? [shellOf(object, kind)] : contentsOf(object, kind);
      this.budget.work(contents.length);
      this.#saved.set(object, { object, kind, contents });
      if (!isLeaf(kind)) for (const item of contents) if (isObject(item)) pending.push(item);
    }
  }

  restore(): void {
    for (const saved of this.#saved.values()) {
      try {
        restore(saved);
      } catch {
        // The object is frozen or is not plain data, so the state has refused it.
      }
    }
  }
}

function restore({ object, kind, contents }: Saved): void {
  if (isLeaf(kind)) {
    overwriteLeaf(object, contents[0] as object);
    return;
  }
  const isResized = Array.isArray(object) && object.length !== contents.length;
  if (!isResized && isSameList(contentsOf(object, kind), contents)) return;
  // A getter must not be replaced by its value.
  if (kind === "object") requireExact(object, kind);
  replaceContents(object, kind, contents);
}
