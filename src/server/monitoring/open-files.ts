// Monitors the process's open file descriptors and their limit. At the limit, files cannot be opened and new connections are
// dropped before any code here sees them.

import { readFileSync } from "node:fs";
import { readdir } from "node:fs/promises";
import type { Cancel, Clock } from "../../util/clock.js";
import type { Logger } from "../../util/logger.js";

/** The number of file descriptors that the process has open, including connections, and their limit. */
export interface OpenFilesView {
  readonly open: number;
  /** Undefined if the operating system does not report the limit. */
  readonly max: number | undefined;
}

const CHECK_INTERVAL_MS = 5_000;
/** An error is logged when usage reaches the high watermark, and cleared when it falls below the low one. */
const HIGH_WATERMARK = 0.9;
const LOW_WATERMARK = 0.8;
/** The process or the whole machine has run out of descriptors. */
const LIMIT_ERRORS = new Set(["EMFILE", "ENFILE"]);

export class OpenFiles {
  readonly #cancel: Cancel;
  readonly #max = readMax();
  #open: number | undefined;
  #isFull = false;

  constructor(
    clock: Pick<Clock, "every">,
    private readonly logger: Pick<Logger, "info" | "error">,
  ) {
    this.#cancel = clock.every(CHECK_INTERVAL_MS, () => void this.check());
    void this.check();
  }

  /** The result of the last check. Undefined if the operating system does not report it. */
  get view(): OpenFilesView | undefined {
    return this.#open === undefined ? undefined : { open: this.#open, max: this.#max };
  }

  stop(): void {
    this.#cancel();
  }

  /** Never rejects. */
  async check(): Promise<void> {
    try {
      // Exclude the descriptor that reads the directory.
      this.#open = (await readdir("/dev/fd")).length - 1;
      this.#update(this.#open / (this.#max ?? Number.POSITIVE_INFINITY));
    } catch (error) {
      if (!(error instanceof Error && "code" in error && LIMIT_ERRORS.has(String(error.code)))) return;
      this.#open = this.#max ?? this.#open;
      this.#update(1);
    }
  }

  #update(used: number): void {
    const isFull = used >= (this.#isFull ? LOW_WATERMARK : HIGH_WATERMARK);
    if (isFull === this.#isFull) return;
    this.#isFull = isFull;
    const counts = { open: this.#open, max: this.#max };
    if (isFull) {
      this.logger.error(
        counts,
        "file descriptors are running out, and connections will be dropped: raise the limit (ulimit -n, LimitNOFILE)",
      );
    } else this.logger.info(counts, "there are enough file descriptors again");
  }
}

function readMax(): number | undefined {
  try {
    const [, max] = /^Max open files +(\d+)/m.exec(readFileSync("/proc/self/limits", "utf8")) ?? [];
    return max === undefined ? undefined : Number(max);
  } catch {
    return undefined;
  }
}
