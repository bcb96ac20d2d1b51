// Evicts pages of the log that a failed flush has left only in the cache. Linux counts them as clean, so it may drop them at any time.

import { closeSync, openSync, symlinkSync, writeSync } from "node:fs";
import files from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { join } from "node:path";
import { LOG_FILE } from "../../../../src/raft/storage/storage-files.js";
import { bytesOf, type CachedFile, PAGE_BYTES } from "./cached-file.js";

export class Evictions {
  /** The shim does not journal writes through this path. */
  readonly #unwatched: string;
  #whenLoaded: (() => void) | undefined;

  /** @param dir the folder that the shim watches */
  constructor(dir: string) {
    this.#unwatched = `${dir}-unwatched`;
    symlinkSync(dir, this.#unwatched);
    const { open } = files;
    files.open = (path, flags, mode) => {
      if (path === join(dir, LOG_FILE) && flags !== "r") {
        this.#whenLoaded?.();
        this.#whenLoaded = undefined;
      }
      return open(path, flags, mode);
    };
    syncBuiltinESMExports();
  }

  /** Evicts these pages from the model and from the real file. */
  evict(log: CachedFile, pages: readonly number[]): void {
    for (const page of pages) log.evict(page);
    const bytes = bytesOf(log.cached);
    const descriptor = openSync(join(this.#unwatched, LOG_FILE), "r+");
    for (const at of pages.map((page) => page * PAGE_BYTES))
      writeSync(descriptor, bytes, at, Math.min(PAGE_BYTES, bytes.length - at), at);
    closeSync(descriptor);
  }

  /** Evicts them once the next start has read the log, and opens it for writing. */
  evictAfterLoading(log: CachedFile, pages: readonly number[]): void {
    this.#whenLoaded = () => this.evict(log, pages);
  }
}
