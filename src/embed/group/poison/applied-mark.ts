// The highest index that a replica has ever applied. A state in memory forgets it at a restart, and one on disk after a crash. The
// file is written before any result is handed out, but never flushed: it only has to outlive the process.

import { closeSync, constants, existsSync, mkdirSync, openSync, readFileSync, writeSync } from "node:fs";
import { join } from "node:path";
import type { LogIndex } from "../../../core/types.js";
import type { Cancel, Clock, Logger } from "../../../node/ports.js";

const FILE_NAME = "applied";
/** A node may have more groups than file descriptors. */
const KEEP_OPEN_MS = 250;

/** Returns 0 if the file is absent or damaged. */
export function readAppliedMark(folder: string): LogIndex {
  const file = join(folder, FILE_NAME);
  const text = existsSync(file) ? readFileSync(file, "latin1") : "";
  return BigInt(/^\d{1,20}(?=\n)/.exec(text)?.[0] ?? 0);
}

export class AppliedMark {
  #index: LogIndex;
  #descriptor: number | undefined;
  #cancelClosing: Cancel | undefined;
  #hasWarned = false;

  constructor(
    private readonly folder: string,
    private readonly clock: Clock,
    private readonly logger: Logger,
  ) {
    this.#index = readAppliedMark(folder);
  }

  get index(): LogIndex {
    return this.#index;
  }

  raise(index: LogIndex): void {
    if (index <= this.#index) return;
    this.#index = index;
    try {
      // The number never gets shorter, so it overwrites the previous one.
      writeSync(this.#descriptor ?? this.#open(), `${index}\n`, 0);
    } catch (error) {
      // A full disk must not keep the replica from applying the deletions that free it.
      if (!this.#hasWarned)
        this.logger.warn({ folder: this.folder, error }, "the applied index could not be noted");
      this.#hasWarned = true;
    }
  }

  close(): void {
    this.#cancelClosing?.();
    const descriptor = this.#descriptor;
    this.#descriptor = undefined;
    try {
      if (descriptor !== undefined) closeSync(descriptor);
    } catch {
      // The descriptor is released even if the disk reports an error.
    }
  }

  #open(): number {
    mkdirSync(this.folder, { recursive: true });
    this.#descriptor = openSync(join(this.folder, FILE_NAME), constants.O_WRONLY | constants.O_CREAT);
    this.#cancelClosing = this.clock.after(KEEP_OPEN_MS, () => this.close());
    return this.#descriptor;
  }
}
