// The receipts of idempotency keys in a `MemoryLog`. As on disk, their changes become durable with the log's next write.

import type { ReceiptStore } from "../raft/runtime/ports/receipts.js";

interface StoredPage {
  readonly table: number;
  readonly position: number;
  readonly page: Buffer;
}

export class MemoryReceipts implements ReceiptStore {
  /** A table's pages are put in order. It is replaced at each change, so that a copy can share it. */
  #pages: readonly StoredPage[];
  #changes: (() => void)[] = [];

  /** @param earlier the receipts whose durable pages these begin with */
  constructor(
    readonly flush: () => Promise<void>,
    earlier?: MemoryReceipts,
  ) {
    this.#pages = earlier === undefined ? [] : earlier.#pages;
  }

  seek(table: number, from: number): Buffer | undefined {
    return this.#pages.find((each) => each.table === table && each.position >= from)?.page;
  }

  put(table: number, position: number, page: Buffer): Promise<void> {
    this.discard(table, position);
    return new Promise((resolve) => {
      this.#changes.push(() => {
        this.#pages = [...this.#pages, { table, position, page }];
        resolve();
      });
    });
  }

  discard(table: number, position: number): void {
    this.#changes.push(() => {
      this.#pages = this.#pages.filter((each) => each.table !== table || each.position !== position);
    });
  }

  clear(): void {
    this.#changes.push(() => {
      this.#pages = [];
    });
  }

  /** Returns a function that makes the changes so far durable. */
  takeChanges(): () => void {
    const changes = this.#changes;
    this.#changes = [];
    return () => {
      for (const change of changes) change();
    };
  }
}
