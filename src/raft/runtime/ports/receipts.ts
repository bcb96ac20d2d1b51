// The port through which a node stores the receipts of idempotency keys.

import type { ReceiptBudget } from "../../shared/receipt-budget.js";

/**
 * A group's pages of receipts, in numbered tables. A change becomes durable together with the next write of the group's log, or
 * earlier. Changes keep their order, and reads see only durable ones.
 */
export interface ReceiptStore {
  /** The groups that share a log have the same one. */
  readonly budget: ReceiptBudget;
  /** Returns the first page of the table whose position is at least `from`. */
  seek(table: number, from: number): Buffer | undefined;
  /** Like `seek`, but also returns the following pages, until it has read `bytes`. */
  scan(table: number, from: number, bytes: number): readonly Buffer[];
  /** Resolves when the page is durable. It starts no write, and never rejects. */
  put(table: number, position: number, page: Buffer): Promise<void>;
  /** Deletes a page. A power cut may undo that, until another write has followed. */
  discard(table: number, position: number): void;
  /** Deletes all pages in slices, from the lowest table on. Nothing may be put until it resolves. */
  clear(): Promise<void>;
  /** Resolves when all changes are durable. */
  flush(): Promise<void>;
}

/** What a member knows of a command's result: the result, that it has none, or that it cannot say yet. */
export type KnownResult = Uint8Array | "none" | "pending";
