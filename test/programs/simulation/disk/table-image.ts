// One table of the store on a simulated disk.

import type { Bounds } from "../../../../src/util/rows.js";
import { SortedRows } from "../../../../src/util/sorted-rows.js";

export class TableImage {
  readonly #rows = new Map<string, Buffer>();
  readonly #keys = new SortedRows<{ readonly key: string }>();
  /** Deleted keys that are still in `#keys`. The next scan drops them all in one pass. */
  readonly #deleted = new Set<string>();

  constructor(original?: TableImage) {
    if (original !== undefined) for (const [key, encoded] of original.#rows) this.set(key, encoded);
  }

  get(key: string): Buffer | undefined {
    return this.#rows.get(key);
  }

  set(key: string, encoded: Buffer): void {
    if (!this.#rows.has(key) && !this.#deleted.delete(key)) this.#keys.insert({ key });
    this.#rows.set(key, encoded);
  }

  delete(key: string): void {
    if (this.#rows.delete(key)) this.#deleted.add(key);
  }

  firstKeys(bounds: Bounds, limit: number): string[] {
    if (this.#deleted.size > 0) {
      this.#keys.retain(({ key }) => !this.#deleted.has(key));
      this.#deleted.clear();
    }
    return this.#keys.first(bounds, limit).map(({ key }) => key);
  }

  inOrder(): [string, Buffer][] {
    return [...this.#rows].sort(([a], [b]) => (a < b ? -1 : 1));
  }
}
