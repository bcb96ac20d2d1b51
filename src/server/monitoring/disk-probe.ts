// Checks that a node's folder is writable by writing and flushing a small file. The result is cached for a few seconds, so that
// frequent probes do not load the disk.

import { open } from "node:fs/promises";
import { join } from "node:path";
import { isPoolBusy } from "../../raft/storage/lmdb/written-file.js";
import type { Cancel, Clock } from "../../util/clock.js";
import { flushHandle } from "../../util/flush-handle.js";

const FILE_NAME = "disk-probe";
const CACHE_MS = 5_000;
const DEADLINE_MS = 2_000;
/** The deadline passes in steps, so that a blocked event loop uses up only one of them, and is not taken for a slow disk. */
const STEP_MS = 200;

export class DiskProbe {
  #last: { readonly atMs: number; readonly outcome: Promise<void> } | undefined;
  /** Only one write runs at a time, because on a hung disk each would block a thread forever. */
  #writing: Promise<void> | undefined;

  constructor(
    private readonly dir: string,
    private readonly clock: Clock,
    private readonly isWaitingForThread: () => boolean = isPoolBusy,
  ) {}

  /** Rejects if the file cannot be written within two seconds. */
  probe(): Promise<void> {
    const nowMs = this.clock.nowMs();
    if (this.#last === undefined || nowMs - this.#last.atMs >= CACHE_MS) {
      // This starts the test of the pool, whose result is needed at the deadline.
      this.isWaitingForThread();
      this.#writing ??= writeProbe(join(this.dir, FILE_NAME)).finally(() => {
        this.#writing = undefined;
      });
      this.#last = { atMs: nowMs, outcome: this.#withDeadline(this.#writing) };
    }
    return this.#last.outcome;
  }

  #withDeadline(writing: Promise<void>): Promise<void> {
    const late = new Promise<never>((_, reject) => {
      let cancel: Cancel | undefined;
      const wait = (remainingMs: number): void => {
        if (remainingMs > 0) {
          cancel = this.clock.after(STEP_MS, () => wait(remainingMs - STEP_MS));
          return;
        }
        const cause = this.isWaitingForThread() ? "Node's thread pool is busy" : "check its disk";
        reject(new Error(`a write to ${this.dir} has not finished within ${DEADLINE_MS} ms: ${cause}`));
      };
      wait(DEADLINE_MS);
      const stop = (): void => cancel?.();
      writing.then(stop, stop);
    });
    const outcome = Promise.race([writing, late]);
    // Avoids an unhandled rejection if no caller is waiting any more.
    outcome.catch(() => undefined);
    return outcome;
  }
}

async function writeProbe(path: string): Promise<void> {
  const file = await open(path, "w");
  try {
    await file.write(Buffer.from("written to see that the disk takes writes\n"));
    await flushHandle(file, "datasync");
  } finally {
    await file.close();
  }
}
