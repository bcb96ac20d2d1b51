// Remembers the states of a run without a copy of each. A digest tells whether a state is the expected one. Its lines are needed only
// to explain a failure, so they are kept as the changes from the state before.

import { createHash } from "node:crypto";
import { pathOf, type StateView } from "./state-view.js";

/** A state that changes as a whole, such as a compressed snapshot, would otherwise still be copied for each step. */
const MAX_CHANGE_BYTES = 32 * 1024 * 1024;

export function digestOf(view: StateView): string {
  return createHash("sha256").update(view).digest("base64");
}

export class ViewHistory {
  /** The lines that each state adds or removes. They are bytes, because a part of a string keeps the whole string alive. */
  readonly #changes: Buffer[] = [];
  #changeBytes = 0;
  #latest: ReadonlySet<string> = new Set();

  /** Returns the number by which `rebuild` finds the state, or undefined if the history is full. */
  record(view: StateView): number | undefined {
    if (this.#changeBytes > MAX_CHANGE_BYTES) return undefined;
    const before = this.#latest;
    const lines = new Set(view.split("\n"));
    const removed = [...before].filter((line) => !lines.has(line));
    const added = [...lines].filter((line) => !before.has(line));
    // A path without a value stands for its removal.
    const change = Buffer.from([...removed.map(pathOf), ...added].join("\n"));
    this.#latest = lines;
    this.#changeBytes += change.length;
    return this.#changes.push(change);
  }

  /** Returns the lines of a recorded state, in any order. */
  rebuild(number: number): StateView {
    const lines = new Map<string, string>();
    for (const change of this.#changes.slice(0, number)) {
      for (const line of change.toString().split("\n")) {
        const path = pathOf(line);
        if (path === line) lines.delete(path);
        else lines.set(path, line);
      }
    }
    return [...lines.values()].join("\n");
  }
}
