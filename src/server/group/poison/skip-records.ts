// The entries that a replica has promised not to apply, and those that its group has skipped. The file is also the audit record.

import { join } from "node:path";
import type { LogIndex } from "../../../raft/core/types.js";
import { REBUILD_REMEDY, StorageFault } from "../../../raft/storage/storage-fault.js";
import { isMissing, makeFolderDurable } from "../../../raft/storage/storage-files.js";
import type { Logger } from "../../../util/logger.js";
import { SerialQueue } from "../../../util/serial-queue.js";
import { DurableTextFile } from "../../files/durable-text-file.js";
import type { SkipAudit } from "../../services/skip-entry.js";

const SKIP_RECORDS_FILE = "skipped-entries.json";

export interface SkipRecord extends SkipAudit {
  readonly state: "promised" | "skipped";
  readonly at: string;
}

export class SkipRecords {
  readonly #saves = new SerialQueue();

  private constructor(
    private readonly folder: string,
    private readonly file: DurableTextFile,
    private readonly records: Map<LogIndex, SkipRecord>,
  ) {}

  /** @param folder the group's folder, which need not exist @throws StorageFault if the file is damaged */
  static async open(folder: string, logger: Logger): Promise<SkipRecords> {
    const path = join(folder, SKIP_RECORDS_FILE);
    const file = new DurableTextFile(path, logger);
    return new SkipRecords(
      folder,
      file,
      parse(path, (isMissing(path) ? undefined : await file.read()) ?? "{}"),
    );
  }

  get all(): ReadonlyMap<LogIndex, SkipRecord> {
    return this.records;
  }

  /** A promise binds at once. Resolves when it is durable. */
  promise(index: LogIndex, audit: SkipAudit): Promise<void> {
    this.records.set(index, { state: "promised", ...audit, at: new Date().toISOString() });
    return this.#saves.add(() => this.#write(this.records));
  }

  /** A skip shows only once it is durable. Otherwise the replica could go on, restart, and send the command to a new member. */
  skip(index: LogIndex, audit: SkipAudit): Promise<void> {
    const record: SkipRecord = { state: "skipped", ...audit, at: new Date().toISOString() };
    return this.#saves.add(async () => {
      await this.#write(new Map(this.records).set(index, record));
      this.records.set(index, record);
    });
  }

  /** Callers can cause any number of automatic skips, so those are kept only while the log has their entries. */
  forgetAutomaticBefore(firstIndex: LogIndex): void {
    for (const [index, { automatic }] of this.records)
      if (automatic === true && index < firstIndex) this.records.delete(index);
  }

  /** Resolves when all writes have ended. */
  idle(): Promise<void> {
    return this.#saves.settled();
  }

  async #write(records: ReadonlyMap<LogIndex, SkipRecord>): Promise<void> {
    await makeFolderDurable(this.folder);
    await this.file.write(`${JSON.stringify(Object.fromEntries(records), undefined, 2)}\n`);
  }
}

function parse(file: string, text: string): Map<LogIndex, SkipRecord> {
  try {
    const records = Object.entries<SkipRecord>(JSON.parse(text));
    if (records.every(([, { state }]) => state === "promised" || state === "skipped"))
      return new Map(records.map(([index, record]) => [BigInt(index), record]));
  } catch {
    // Reported below.
  }
  const problem = "it does not say which entries were skipped";
  throw new StorageFault("corrupt", { file, problem, remedy: REBUILD_REMEDY });
}
