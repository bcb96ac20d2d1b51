// A sparse bit set of the pages of a file that have been accounted for.

import { META_PAGES } from "./lmdb-file.js";

/** Pages per bitmap: 4 KiB of memory cover 128 MiB of the file. */
const GROUP_PAGES = 32_768;

export class PageSet {
  readonly #groups: (Uint8Array | undefined)[] = [];
  readonly #lastPage: number;
  #size = 0;

  constructor(lastPage: number) {
    this.#lastPage = lastPage;
  }

  get size(): number {
    return this.#size;
  }

  has(page: number): boolean {
    const bits = this.#groups[Math.floor(page / GROUP_PAGES)];
    return bits !== undefined && ((bits[(page % GROUP_PAGES) >> 3] ?? 0) & (1 << (page & 7))) !== 0;
  }

  /** Adds a page. Returns a description of the problem if the page does not exist or was already added. */
  add(page: number): string | undefined {
    if (page < META_PAGES || page > this.#lastPage) return "there is no such page";
    if (this.has(page)) return "it is used twice";
    const group = Math.floor(page / GROUP_PAGES);
    const bits = this.#groups[group] ?? new Uint8Array(GROUP_PAGES >> 3);
    this.#groups[group] = bits;
    const at = (page % GROUP_PAGES) >> 3;
    bits[at] = (bits[at] ?? 0) | (1 << (page & 7));
    this.#size += 1;
    return undefined;
  }
}
