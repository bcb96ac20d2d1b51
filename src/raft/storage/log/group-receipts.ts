// One group's receipts of idempotency keys in the log's file.

import type { ReceiptStore } from "../../runtime/ports/receipts.js";
import type { GroupWriter } from "./group-writer.js";
import type { LogFile } from "./log-file.js";
import { pageKey, sealPage, unsealPage } from "./records/key-records.js";

export class GroupReceipts implements ReceiptStore {
  constructor(
    private readonly file: Pick<LogFile, "environment" | "keyChanges">,
    private readonly writer: Pick<GroupWriter, "groupId" | "enqueue">,
  ) {}

  seek(table: number, from: number): Buffer | undefined {
    const { environment } = this.file;
    const { groupId } = this.writer;
    const range = { start: pageKey(groupId, table, from), end: pageKey(groupId, table + 1, 0), limit: 1 };
    const [item] = environment.keys?.getRange(range) ?? [];
    return item && unsealPage(environment.file, item);
  }

  put(table: number, position: number, page: Buffer): Promise<void> {
    const key = pageKey(this.writer.groupId, table, position);
    const changes = this.file.keyChanges();
    changes.set(key, sealPage(key, page));
    return changes.written.promise;
  }

  discard(table: number, position: number): void {
    this.file.keyChanges().set(pageKey(this.writer.groupId, table, position), undefined);
  }

  clear(): void {
    this.file.keyChanges().clear(this.writer.groupId);
  }

  flush(): Promise<void> {
    return this.writer.enqueue({});
  }
}
