// The port through which a node stores the receipts of idempotency keys.

/**
 * A group's pages of receipts, in numbered tables. A change becomes durable together with the next write of the group's log, or
 * earlier. Changes keep their order, and `seek` sees only durable ones.
 */
export interface ReceiptStore {
  /** Returns the first page of the table whose position is at least `from`. */
  seek(table: number, from: number): Buffer | undefined;
  /** Resolves when the page is durable. It starts no write, and never rejects. */
  put(table: number, position: number, page: Buffer): Promise<void>;
  /** Deletes a page. A power cut may undo that. */
  discard(table: number, position: number): void;
  /** Deletes all pages in one step. */
  clear(): void;
  /** Resolves when all changes are durable. */
  flush(): Promise<void>;
}

/** What a member knows of a command's result: the result, that it has none, or that it cannot say yet. */
export type KnownResult = Uint8Array | "none" | "pending";
