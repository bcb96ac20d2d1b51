// What the log and the state machines need to know about an LMDB file that they write, beyond what lmdb reports: that the next start
// will find it, that the drive has flushed it, and why a write is late or has failed.

import { randomFill } from "node:crypto";
import { type Stats, statSync } from "node:fs";
import { isAbsolute, resolve } from "node:path";
import type { Clock } from "../../../util/clock.js";
import { endsWithin } from "../../../util/delay.js";
import { REBUILD_REMEDY, StorageFault } from "../storage-fault.js";
import { syncFile } from "../storage-files.js";

/** A write looks up the file's name only if the last lookup is at least this old. */
const LOOKUP_INTERVAL_MS = 100;
/** The thread pool counts as busy when a task has waited this long for a thread. */
const BUSY_POOL_MS = 100;

export class WrittenFile {
  readonly #opened: Pick<Stats, "dev" | "ino">;
  /** The program may change its working directory. */
  readonly #base: string;
  #lookedUpMs = Number.NEGATIVE_INFINITY;

  constructor(
    private readonly root: { getWriteTxnId(): number },
    path: string,
  ) {
    this.#base = isAbsolute(path) ? path : process.cwd();
    this.#opened = statSync(path);
  }

  /** Whether the work in flight waits for Node's thread pool, and so has not reached the disk. */
  get isWaitingForThread(): boolean {
    try {
      // lmdb begins a batch's transaction on the pool's thread. A disk that hangs can fill the pool too, so this fact comes first.
      return this.root.getWriteTxnId() === 0;
    } catch {
      // No batch is in flight, so this is a rename or a flush.
      return isPoolBusy();
    }
  }

  /**
   * Starts a commit, and resolves with its result once that would survive a power cut.
   * @param path the current name of the file
   * @throws StorageFault `unreachable`, synchronously, if the name no longer leads to this file
   */
  commit<T>(path: string, start: () => Promise<T>): Promise<T> {
    this.requireName(path);
    const committed = start();
    if (process.platform !== "darwin") return committed;
    // LMDB flushes its pages, and then writes the meta page with O_DSYNC, which on macOS leaves it in the drive's cache. Node's
    // fsync empties that cache with F_FULLFSYNC.
    return committed.then((result) => syncFile(resolve(this.#base, path)).then(() => result));
  }

  /**
   * The operating system lets a process write to a deleted file without an error.
   * @throws StorageFault `unreachable` if the name no longer leads to this file
   */
  requireName(path: string): void {
    const nowMs = performance.now();
    if (nowMs - this.#lookedUpMs < LOOKUP_INTERVAL_MS) return;
    if (this.#hasLost(resolve(this.#base, path))) {
      throw new StorageFault("unreachable", {
        file: path,
        problem: "the file was deleted, moved or replaced while the node was running",
        remedy: `if it was moved, put it back and start the node again. If it is gone, the folder is damaged: ${REBUILD_REMEDY}`,
      });
    }
    this.#lookedUpMs = nowMs;
  }

  #hasLost(name: string): boolean {
    try {
      const found = statSync(name, { throwIfNoEntry: false });
      return found?.ino !== this.#opened.ino || found.dev !== this.#opened.dev;
    } catch {
      // Other errors prove nothing: the process may have dropped its privileges, for example.
      return false;
    }
  }
}

/** When the task that tests the pool was submitted. Undefined once it has run. */
let probedMs: number | undefined;

/** Must be called repeatedly, because the first call only submits a task. That task needs a thread, but no disk. */
export function isPoolBusy(): boolean {
  if (probedMs !== undefined) return performance.now() - probedMs >= BUSY_POOL_MS;
  probedMs = performance.now();
  randomFill(new Uint8Array(1), () => {
    probedMs = undefined;
  });
  return false;
}

const CAUSE_WAIT_MS = 1_000;

/**
 * Returns the cause of a failed commit. lmdb's error says only "Commit failed". The cause is the rejection of its `commitError`
 * promise, which would end the process if it were not handled. That promise may never settle, so the wait is limited.
 */
export async function commitCause(error: unknown, clock: Pick<Clock, "after">): Promise<unknown> {
  if (!(error instanceof Error) || !("commitError" in error)) return error;
  try {
    await endsWithin(clock, CAUSE_WAIT_MS, Promise.resolve(error.commitError));
    return error;
  } catch (reason) {
    return reason;
  }
}
