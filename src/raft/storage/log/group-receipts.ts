// One group's receipts of idempotency keys in the log's file.

import { takeBytes } from "../../../util/bytes.js";
import type { GroupId } from "../../core/types.js";
import type { ReceiptStore } from "../../runtime/ports/receipts.js";
import type { ReceiptBudget } from "../../shared/receipt-budget.js";
import type { GroupWriter } from "./group-writer.js";
import type { LogFile } from "./log-file.js";
import { pageKey, rangeOfGroup, sealPage, unsealPage } from "./records/key-records.js";

const DELETIONS_PER_BATCH = 4_096;

export class GroupReceipts implements ReceiptStore {
  /** @param writer starts the batches. It is that of another group if this one was removed. */
  constructor(
    private readonly file: Pick<LogFile, "environment" | "keyChanges" | "hasKeyChanges" | "receiptBudget">,
    private readonly writer: Pick<GroupWriter, "groupId" | "enqueue">,
    private readonly groupId: GroupId = writer.groupId,
  ) {}

  get budget(): ReceiptBudget {
    return this.file.receiptBudget;
  }

  seek(table: number, from: number): Buffer | undefined {
    return this.scan(table, from, 0)[0];
  }

  scan(table: number, from: number, bytes: number): readonly Buffer[] {
    const { environment } = this.file;
    const range = { start: pageKey(this.groupId, table, from), end: pageKey(this.groupId, table + 1, 0) };
    const items = takeBytes(environment.keys?.getRange(range) ?? [], bytes, ({ value }) => value.length);
    return items.map((item) => unsealPage(environment.file, item));
  }

  put(table: number, position: number, page: Buffer): Promise<void> {
    const key = pageKey(this.groupId, table, position);
    const changes = this.file.keyChanges();
    changes.set(key, sealPage(key, page));
    return changes.written.promise;
  }

  discard(table: number, position: number): void {
    this.file.keyChanges().set(pageKey(this.groupId, table, position), undefined);
  }

  async clear(): Promise<void> {
    if (this.file.hasKeyChanges) await this.flush();
    for (;;) {
      const range = { ...rangeOfGroup(this.groupId), limit: DELETIONS_PER_BATCH };
      const keys = [...(this.file.environment.keys?.getKeys(range) ?? [])];
      if (keys.length === 0) return;
      for (const key of keys) this.file.keyChanges().set(key, undefined);
      await this.flush();
    }
  }

  flush(): Promise<void> {
    return this.writer.enqueue({});
  }
}
