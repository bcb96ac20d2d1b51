// Removes expired history from the tables, one page of the change log at a time.

import { minOf } from "../../../raft/core/types.js";
import { type ChangePage, positionAfter, positionKey, withoutPrevious } from "../tables/change-pages.js";
import type { KvVersions } from "../tables/kv-versions.js";

export interface Retention {
  /** Changes up to and including this revision are not needed. */
  readonly floor: bigint;
  /** Records that were replaced up to and including this revision must be erased. */
  readonly compacted: bigint;
  /** Further changes are removed while the log is larger than this, up to and including `lastRemovable`. */
  readonly maxBytes: number;
  readonly lastRemovable: bigint;
}

export class KvHistoryCleaner {
  readonly #versions: KvVersions;
  /** The number of readers of each revision. */
  readonly #holds = new Map<bigint, number>();
  #removedUpTo = 0n;
  /** No page is below this key. */
  #start = "";
  /** The first page is known to reach this revision. */
  #firstPageEnd = 0n;
  #erasedUpTo = 0n;
  #erasing = { revision: 0n, from: "" };

  constructor(versions: KvVersions) {
    this.#versions = versions;
  }

  /** Changes up to and including this revision are missing in the log, at least in part. */
  get removedUpTo(): bigint {
    return this.#removedUpTo;
  }

  get isHeld(): boolean {
    return this.#holds.size > 0;
  }

  isHeldBefore(revision: bigint): boolean {
    return [...this.#holds.keys()].some((held) => held < revision);
  }

  /** @param head the revision of the file */
  load(head: bigint): void {
    const first = this.#versions.log.pageAfter("")?.changes[0];
    this.#removedUpTo = first === undefined ? head : first.revision - (first.position === 0 ? 1n : 0n);
    this.#start = "";
    this.#firstPageEnd = 0n;
    this.#erasedUpTo = 0n;
    this.#erasing = { revision: 0n, from: "" };
  }

  /** Keeps a revision readable until the returned function is called. */
  hold(revision: bigint): () => void {
    this.#holds.set(revision, (this.#holds.get(revision) ?? 0) + 1);
    return () => {
      const readers = (this.#holds.get(revision) ?? 1) - 1;
      if (readers === 0) this.#holds.delete(revision);
      else this.#holds.set(revision, readers);
    };
  }

  /** Cleans one page. Returns false if there is nothing to do at present. */
  step({ floor, compacted, maxBytes, lastRemovable }: Retention): boolean {
    const isTooLarge = this.#versions.log.bytes > maxBytes;
    let upTo = isTooLarge && lastRemovable > floor ? lastRemovable : floor;
    let erasable = compacted;
    for (const held of this.#holds.keys()) {
      upTo = minOf(upTo, held);
      erasable = minOf(erasable, held);
    }
    return this.#removeFirstPage(upTo) || (erasable > this.#erasedUpTo && this.#eraseNextPage(erasable));
  }

  #removeFirstPage(upTo: bigint): boolean {
    if (upTo < this.#firstPageEnd) return false;
    const page = this.#versions.log.pageAfter(this.#start);
    const last = page?.changes.at(-1);
    if (page === undefined || last === undefined) return false;
    this.#firstPageEnd = last.revision;
    if (last.revision > upTo) return false;
    for (const change of page.changes) this.#versions.unindex(change);
    this.#versions.log.rewrite(page, []);
    this.#start = positionKey(positionAfter(last));
    if (last.revision > this.#removedUpTo) this.#removedUpTo = last.revision;
    return true;
  }

  /** The changes of the compacted revision stay, because a watch may begin there, but not what they replaced. */
  #eraseNextPage(revision: bigint): boolean {
    if (this.#erasing.revision !== revision) this.#erasing = { revision, from: this.#start };
    const page = this.#versions.log.pageAfter(this.#erasing.from);
    const first = page?.changes[0];
    const last = page?.changes.at(-1);
    if (page === undefined || first === undefined || last === undefined || first.revision > revision) {
      this.#erasedUpTo = revision;
      return false;
    }
    this.#erase(page, revision);
    this.#erasing.from = positionKey(positionAfter(last));
    return true;
  }

  #erase(page: ChangePage, revision: bigint): void {
    let isChanged = false;
    const kept = page.changes.flatMap((change) => {
      if (change.revision > revision) return [change];
      const remaining = change.revision === revision ? withoutPrevious(change, revision) : undefined;
      if (remaining === change) return [change];
      isChanged = true;
      this.#versions.unindex(change);
      return remaining ?? [];
    });
    if (isChanged) this.#versions.log.rewrite(page, kept);
  }
}
