// Loads one level of the tree. Listing it can take a request for each folder, so rows are kept until a change affects them.

import { sortsBefore } from "./key-names.js";
import { type Level, listLevel, peek, rowOf } from "./listing.js";
import type { KeysChange } from "./use-changes.js";

export class LevelLoader {
  #level: Level | undefined;
  /** The rows in which keys were created or deleted since the last load began. */
  readonly #changed = new Set<string>();
  #missedUpTo = 0n;

  /** @param start the first key of the level */
  constructor(
    private readonly prefix: string,
    private readonly start: string,
  ) {}

  /** Records a change for the next load, and returns whether it can affect this level. */
  note({ keys, missedUpTo }: Omit<KeysChange, "deleted">): boolean {
    const own = keys.filter((key) => key.startsWith(this.prefix));
    for (const key of own) this.#changed.add(rowOf(key, this.prefix).name);
    this.#missedUpTo = missedUpTo ?? this.#missedUpTo;
    return own.length > 0 || missedUpTo !== undefined;
  }

  async load(maxRows: number, signal: AbortSignal): Promise<Level> {
    const [known, changed] = [this.#level, [...this.#changed]];
    // If this load fails, the next one lists everything.
    this.#level = undefined;
    this.#changed.clear();
    const isCurrent =
      known !== undefined &&
      known.revision >= this.#missedUpTo &&
      (await this.#keeps(known, changed, signal));
    const level = isCurrent
      ? await this.#extend(known, maxRows, signal)
      : await listLevel(this.prefix, this.start, signal, maxRows);
    signal.throwIfAborted();
    this.#level = level;
    return level;
  }

  /** Returns true if all changes are beyond the listed rows, or within listed folders that still exist. */
  async #keeps({ rows, next }: Level, names: readonly string[], signal: AbortSignal): Promise<boolean> {
    const changed = names.filter((name) => next === undefined || !sortsBefore(next, name));
    const folders = new Set(rows.flatMap(({ kind, name }) => (kind === "folder" ? name : [])));
    if (!changed.every((name) => folders.has(name))) return false;
    for (const name of changed) if ((await peek(name, signal)).isEmpty) return false;
    return true;
  }

  async #extend(known: Level, maxRows: number, signal: AbortSignal): Promise<Level> {
    const missing = maxRows - known.rows.length;
    if (known.next === undefined || missing <= 0) return known;
    const { rows, next } = await listLevel(this.prefix, known.next, signal, missing);
    return { ...known, rows: [...known.rows, ...rows], next };
  }
}
