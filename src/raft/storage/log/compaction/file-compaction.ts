// Decides when to rewrite the log file without its free pages, and ensures that only one rewrite runs at a time.

import type { Logger } from "../../../../util/logger.js";
import { canReplaceOpenFiles } from "../../lmdb/copy-and-swap.js";
import { StorageFault } from "../../storage-fault.js";
import type { LogEnvironment } from "../environment.js";
import type { GroupLogChange } from "../group-change.js";
import type { KeyChanges } from "../key-changes.js";
import { LogRewrite, type LogRewriteOptions } from "./log-rewrite.js";

export interface FileCompactionOptions extends Omit<LogRewriteOptions, "environment"> {
  readonly environment: () => LogEnvironment;
  /** Returns the free space of the file system. */
  readonly freeBytes: () => Promise<number>;
  /** Whether space is low, which lowers the thresholds for compaction. */
  readonly isShort: () => boolean;
  /** Minimum free bytes in the file for an automatic compaction. */
  readonly thresholdBytes: number;
  readonly logger: Logger | undefined;
  /** Called on a failure after which nothing may be written. */
  readonly fail: (error: Error) => void;
}

export const DEFAULT_COMPACT_FILE_BYTES = 64 * 1024 ** 2;
/** A regularly compacted log has about as much free space as used space, so only a much higher ratio triggers a rewrite. */
const FREE_PER_USED = 3;
const FREE_PER_USED_WHEN_SHORT = 0.5;
const THRESHOLD_WHEN_SHORT = 0.25;
/** Free space that the file system must have in addition to the copy. */
const MARGIN_BYTES = 16 * 1024 ** 2;

export class FileCompaction {
  readonly #options: FileCompactionOptions;
  #rewrite: LogRewrite | undefined;
  /** The batch in flight. */
  #batch: readonly GroupLogChange[] | undefined;
  #running: Promise<boolean> | undefined;
  #stopped = false;
  /** Set once the warning is logged, so that it is not repeated on every attempt. */
  #lacksSpace = false;
  #count = 0;

  constructor(options: FileCompactionOptions) {
    this.#options = options;
  }

  /** Number of completed compactions. */
  get count(): number {
    return this.#count;
  }

  batchBegins(changes: readonly GroupLogChange[]): void {
    this.#batch = changes;
    this.#rewrite?.batchBegins(changes);
  }

  batchEnded(keys?: KeyChanges): void {
    this.#batch = undefined;
    this.#rewrite?.batchEnded(keys);
  }

  /** Starts a compaction if it is worthwhile. Errors are logged, and do not affect the log in use. */
  maybeRun(): void {
    if (this.#running !== undefined || this.#stopped || !this.#isWorthIt()) return;
    this.run().catch((error: unknown) => {
      this.#options.logger?.error({ error }, "the log file could not be compacted; it is unchanged");
    });
  }

  /** Starts a compaction, or joins the one in progress. */
  run(): Promise<boolean> {
    this.#running ??= this.#run().finally(() => {
      this.#rewrite = undefined;
      this.#running = undefined;
    });
    return this.#running;
  }

  /** Cancels any compaction in progress, and resolves when it has ended. */
  async stop(): Promise<void> {
    this.#stopped = true;
    this.#rewrite?.abandon();
    await this.#running?.catch(() => {});
  }

  async #run(): Promise<boolean> {
    const { environment, freeBytes, logger, fail } = this.#options;
    const before = environment().stats();
    if (!canReplaceOpenFiles() || this.#stopped) return false;
    const neededBytes = before.usedBytes + MARGIN_BYTES;
    // If the free space cannot be determined, assume that there is enough.
    if ((await freeBytes().catch(() => neededBytes)) < neededBytes) {
      if (!this.#lacksSpace)
        logger?.warn(
          { neededBytes, needsAction: true },
          "not enough disk space to compact the log file: neededBytes must be free",
        );
      this.#lacksSpace = true;
      return false;
    }
    this.#lacksSpace = false;
    if (this.#stopped) return false;
    this.#rewrite = new LogRewrite({ ...this.#options, environment: environment() });
    if (this.#batch !== undefined) this.#rewrite.batchBegins(this.#batch);
    try {
      if (!(await this.#rewrite.run())) return false;
    } catch (error) {
      if (error instanceof StorageFault && error.code === "writeFailed") fail(error);
      throw error;
    }
    this.#count += 1;
    const { fileBytes } = environment().stats();
    logger?.info({ fileBytes, givenBackBytes: before.fileBytes - fileBytes }, "the log file was compacted");
    return true;
  }

  #isWorthIt(): boolean {
    const { environment, isShort, thresholdBytes } = this.#options;
    const { usedBytes, freeBytes } = environment().stats();
    const short = isShort();
    const threshold = thresholdBytes * (short ? THRESHOLD_WHEN_SHORT : 1);
    return (
      freeBytes >= threshold && freeBytes >= usedBytes * (short ? FREE_PER_USED_WHEN_SHORT : FREE_PER_USED)
    );
  }
}
