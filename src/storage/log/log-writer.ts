// Writes the changes of all groups to the environment, one batch at a time. Each batch takes the changes that are waiting, so
// that many callers share one disk flush. The first failure is final.

import type { Clock } from "../../node/ports.js";
import { messageOf } from "../../util/thrown.js";
import { commitCause } from "../lmdb/commit-cause.js";
import type { GroupChange } from "../lmdb/group-change.js";
import { StorageFault } from "../storage-fault.js";
import type { LogChange } from "./batch-plan.js";
import type { GroupWriter } from "./group-writer.js";
import { entryRecordBytes } from "./records/record-codec.js";
import { WriteWatchdog } from "./write-watchdog.js";

/** Size limit of a batch. A single change is never split, even if it is larger. */
const MAX_BATCH_BYTES = 1024 * 1024;
const MAX_BATCH_CHANGES = 4096;
/** Maximum dead keys deleted by an otherwise empty batch, and by a batch that callers are waiting for. */
const IDLE_GARBAGE_LIMIT = 2000;
const BUSY_GARBAGE_LIMIT = 256;

export interface LogWriterOptions {
  readonly file: string;
  /** Writes the changes and deletes up to `garbageLimit` dead entries of the shared database. Resolves when that is on disk. */
  readonly commit: (changes: readonly GroupChange[], garbageLimit: number) => Promise<void>;
  /** Whether the shared database has dead entries waiting to be deleted. Default: it has none. */
  readonly isCollecting?: (() => boolean) | undefined;
  /** Called with a batch's approximate size once it is on disk and its groups' extents are updated. Not called for a failed batch. */
  readonly onBatch?: ((bytes: number) => void) | undefined;
  /** Called once, before the promises of the failed changes are rejected. */
  readonly onFatal: (error: Error) => void;
  readonly watchdogMs: number;
  readonly clock: Pick<Clock, "nowMs" | "after" | "soon">;
}

interface QueuedChange {
  readonly group: GroupWriter;
  readonly change: LogChange;
  readonly bytes: number;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

interface ExclusiveTask {
  readonly run: () => Promise<void>;
  readonly reject: (error: Error) => void;
}

export class LogWriter {
  readonly #options: LogWriterOptions;
  /** The only group whose dead entries are deleted individually. */
  #collected: GroupWriter | undefined;
  #queue: QueuedChange[] = [];
  #running = false;
  #failure: Error | undefined;
  #stopping = false;
  #exclusiveTasks: ExclusiveTask[] = [];
  /** The batch in flight, or the running exclusive task. */
  #inFlight: readonly (QueuedChange | ExclusiveTask)[] = [];
  readonly #watchdog: WriteWatchdog;
  readonly #garbageWaiters: (() => void)[] = [];
  readonly #idleWaiters: (() => void)[] = [];
  #batches = 0;
  #changes = 0;

  constructor(options: LogWriterOptions) {
    this.#options = options;
    this.#watchdog = new WriteWatchdog(options.clock, options.watchdogMs, () => this.fail(this.#stalled()));
  }

  get failure(): Error | undefined {
    return this.#failure;
  }

  get counts(): { readonly batches: number; readonly changes: number } {
    return { batches: this.#batches, changes: this.#changes };
  }

  /** Starts deleting this group's garbage, both current and future. */
  collect(group: GroupWriter): void {
    this.#collected = group;
    if (this.#hasGarbage) this.#wake();
  }

  /** Resolves when the change and all before it are on disk. */
  enqueue(group: GroupWriter, change: LogChange): Promise<void> {
    this.#changes += 1;
    return new Promise<void>((resolve, reject) => {
      this.#queue.push({ group, change, bytes: changeBytes(change), resolve, reject });
      this.#wake();
    });
  }

  /**
   * Runs `run` between two batches. Writes wait meanwhile, for at most the watchdog's timeout.
   * @throws the error of `run`, or the writer's failure
   */
  exclusively<T>(run: () => Promise<T>): Promise<T> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure);
    return new Promise((resolve, reject) => {
      this.#exclusiveTasks.push({ run: () => run().then(resolve, reject), reject });
      this.#wake();
    });
  }

  /** Like `exclusively`, for a task that writes to the file. Its failure is final, like that of a batch. */
  writeExclusively(run: () => Promise<void>): Promise<void> {
    return this.exclusively(async () => {
      try {
        await run();
      } catch (error) {
        throw await this.#failOf(error);
      }
    });
  }

  /** Resolves when nothing is left to delete for now, or when the writer is stopped. */
  garbageCollected(): Promise<void> {
    if (!this.#hasGarbage) return Promise.resolve();
    if (this.#failure !== undefined) return Promise.reject(this.#failure);
    this.#wake();
    return new Promise((resolve) => this.#garbageWaiters.push(resolve));
  }

  /** Called after the file was replaced, which may have left nothing to delete. */
  garbageChanged(): void {
    if (!this.#hasGarbage) this.#releaseGarbageWaiters();
  }

  /** Stops deleting garbage. The rest is left for the next start. */
  stopCollecting(): void {
    this.#stopping = true;
    this.#releaseGarbageWaiters();
  }

  /** Writes the queued changes, then stops. Resolves even after a failure. */
  async stop(): Promise<void> {
    this.stopCollecting();
    if (this.#running && this.#failure === undefined) {
      await new Promise<void>((resolve) => this.#idleWaiters.push(resolve));
    }
  }

  /** Rejects all pending and future writes. Only the first call has an effect. */
  fail(error: Error): void {
    if (this.#failure !== undefined) return;
    this.#failure = error;
    this.#watchdog.stop();
    const waiting = [...this.#inFlight, ...this.#queue, ...this.#exclusiveTasks];
    this.#inFlight = [];
    this.#queue = [];
    this.#exclusiveTasks = [];
    try {
      this.#options.onFatal(error);
    } finally {
      for (const { reject } of waiting) reject(error);
      this.#releaseGarbageWaiters();
      this.#releaseIdleWaiters();
    }
  }

  #wake(): void {
    if (this.#running) return;
    this.#running = true;
    // Wait only for the current callers to queue their writes. lmdb itself waits for a turn of the event loop.
    queueMicrotask(() => {
      // Disk errors are handled in `#writeBatch`, so this is a bug in the writer.
      this.#run().catch((error: Error) => this.fail(error));
    });
  }

  async #run(): Promise<void> {
    while (this.#failure === undefined && this.#hasWork()) {
      const exclusiveTask = this.#exclusiveTasks.shift();
      if (exclusiveTask === undefined) await this.#writeBatch();
      else await this.#runExclusiveTask(exclusiveTask);
      // Callers whose writes just completed write again at once. Without this pause, they would miss the next batch.
      if (this.#failure === undefined)
        await new Promise<void>((resolve) => this.#options.clock.soon(resolve));
    }
    this.#running = false;
    this.#watchdog.stop();
    this.#releaseIdleWaiters();
  }

  async #runExclusiveTask(exclusiveTask: ExclusiveTask): Promise<void> {
    this.#inFlight = [exclusiveTask];
    this.#watchdog.begin();
    await exclusiveTask.run();
    this.#watchdog.end();
    this.#inFlight = [];
  }

  async #writeBatch(): Promise<void> {
    const batch = this.#takeBatch();
    this.#inFlight = batch;
    const limit = this.#stopping ? 0 : batch.length > 0 ? BUSY_GARBAGE_LIMIT : IDLE_GARBAGE_LIMIT;
    const groups = this.#groupsOf(batch);
    const changes = groups.map((group) => group.plan(limit));
    this.#watchdog.begin();
    try {
      await this.#options.commit(changes, limit);
      this.#watchdog.end();
    } catch (error) {
      this.#watchdog.end();
      await this.#failOf(error);
    }
    // The writer may have failed meanwhile. A write that completes after that must not be acknowledged.
    if (this.#failure !== undefined) return;
    this.#batches += 1;
    for (const [at, change] of changes.entries()) groups[at]?.written(change);
    this.#options.onBatch?.(batch.reduce((bytes, queued) => bytes + queued.bytes, 0));
    for (const { resolve } of batch) resolve();
    this.#inFlight = [];
    if (!this.#hasGarbage) this.#releaseGarbageWaiters();
  }

  #groupsOf(batch: readonly QueuedChange[]): GroupWriter[] {
    const groups: GroupWriter[] = [];
    for (const { group } of batch) if (group.take()) groups.push(group);
    // Include the group with garbage even if it has nothing else to write.
    if (this.#collected?.garbage?.isEmpty === false && !groups.includes(this.#collected))
      groups.push(this.#collected);
    return groups;
  }

  get #hasGarbage(): boolean {
    if (this.#stopping) return false;
    return this.#collected?.garbage?.isEmpty === false || this.#options.isCollecting?.() === true;
  }

  #hasWork(): boolean {
    return this.#exclusiveTasks.length > 0 || this.#queue.length > 0 || this.#hasGarbage;
  }

  #takeBatch(): QueuedChange[] {
    let bytes = 0;
    let count = 0;
    for (const queued of this.#queue) {
      bytes += queued.bytes;
      if (count > 0 && (bytes > MAX_BATCH_BYTES || count >= MAX_BATCH_CHANGES)) break;
      count += 1;
    }
    return this.#queue.splice(0, count);
  }

  #stalled(): StorageFault {
    return new StorageFault("writeStalled", {
      file: this.#options.file,
      problem: `a write has not finished within ${this.#options.watchdogMs} ms`,
      remedy: "check the disk, then start the node again: nothing after this write was acknowledged",
    });
  }

  async #failOf(error: unknown): Promise<StorageFault> {
    const failure = this.#writeFailed(await commitCause(error, this.#options.clock));
    this.fail(failure);
    return failure;
  }

  #writeFailed(cause: unknown): StorageFault {
    return new StorageFault("writeFailed", {
      file: this.#options.file,
      problem: `a write failed (${messageOf(cause)})`,
      remedy:
        "free space or repair the disk, then start the node again: nothing after this write was acknowledged",
      cause,
    });
  }

  #releaseGarbageWaiters(): void {
    for (const release of this.#garbageWaiters.splice(0)) release();
  }

  #releaseIdleWaiters(): void {
    for (const release of this.#idleWaiters.splice(0)) release();
  }
}

function changeBytes(change: LogChange): number {
  let bytes = change.snapshot?.length ?? 0;
  for (const entry of change.entries ?? []) bytes += entryRecordBytes(entry);
  return bytes;
}
