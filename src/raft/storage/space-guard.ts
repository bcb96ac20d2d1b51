// Warns early when the disk or the log's quota fills up, and detects when space is free again. The thresholds have hysteresis, so
// that usage near a limit does not make a node alternate between refusing and accepting commands.

import { statfs } from "node:fs/promises";
import type { Cancel } from "../../util/clock.js";
import { shown } from "../../util/shown.js";
import { defined } from "../core/defined.js";
import type { SpaceState, SpaceWatch } from "../runtime/ports/log.js";
import type { ReceiptBudget } from "../shared/receipt-budget.js";

const MIB = 1024 ** 2;

/** Disk space limits of a node's log, in bytes. */
export interface SpaceLimits {
  /** Maximum data in the log file, excluding free pages. Beyond it, new commands are refused. Default 8 GiB. */
  readonly quotaBytes: number;
  /** Minimum free space in the file system. Below it, new commands are refused. Default 256 MiB. */
  readonly minFreeBytes: number;
  /**
   * Space that deletes, membership changes and a leader may still use beyond either limit. At most `minFreeBytes`. Default 128
   * MiB.
   */
  readonly reserveBytes: number;
}

export const DEFAULT_SPACE_LIMITS: SpaceLimits = Object.freeze({
  quotaBytes: 8 * 1024 * MIB,
  minFreeBytes: 256 * MIB,
  reserveBytes: 128 * MIB,
});

export interface SpaceGuardOptions {
  readonly limits: Partial<SpaceLimits>;
  /** Returns the bytes of data in the log file. */
  readonly usedBytes: () => number;
  /** The kept results of idempotency keys, which are a part of that data. They are a cache, and get only space that is to spare. */
  readonly results?: Pick<ReceiptBudget, "resultBytes" | "resize">;
  /** Returns the free space that the file system has for this process. */
  readonly freeBytes: () => Promise<number>;
  readonly after: (delayMs: number, run: () => void) => Cancel;
}

const CHECK_INTERVAL_MS = 1_000;
/** An extra check runs each time this fraction of the reserve or the quota has been written, but not after a few small writes. */
const CHECKS_PER_RESERVE = 8;
const MIN_BYTES_BETWEEN_CHECKS = MIB;
/** Before commands are accepted again, usage must be this far below the quota, and free space this far above its limit. */
const QUOTA_SLACK = 0.1;
const FREE_SLACK = 0.25;
/** The log should be compacted when it fills this fraction of its quota. */
const LARGE_LOG = 0.5;
/**
 * Above this fraction of the quota, the log is compacted even if a lagging peer still needs it. The same applies when free space
 * is below `FREE_NEAR_LIMIT` times `minFreeBytes`.
 */
const LOG_NEAR_LIMIT = 0.75;
const FREE_NEAR_LIMIT = 2;
/** Results take at most these fractions of the quota, and of the space that other data leaves. */
const RESULTS_OF_QUOTA = 1 / 8;
const RESULTS_OF_SPARE = 1 / 2;
/** `fillCount` increases each time this fraction of the space that a large log may take has been written. */
const FILL_STEP = 1 / 8;
/** If other files leave the log less than this fraction of `minFreeBytes`, they have filled the disk, and not the log. */
const MIN_LOG_SPACE = 1 / 16;

export class SpaceGuard implements SpaceWatch {
  readonly #options: SpaceGuardOptions;
  readonly #limits: SpaceLimits;
  readonly #listeners = new Set<(state: SpaceState) => void>();
  #state: SpaceState = "ok";
  #isLogLarge = false;
  #isLogNearLimit = false;
  #fillCount = 0;
  #writtenSinceFill = 0;
  #written = 0;
  #freeBytes: number | undefined;
  #checking: Promise<void> | undefined;
  #cancel: Cancel | undefined;
  #stopped = false;

  /** @throws RangeError naming the invalid limit */
  constructor(options: SpaceGuardOptions) {
    this.#options = options;
    this.#limits = completeSpaceLimits(options.limits);
  }

  get state(): SpaceState {
    return this.#state;
  }

  get isLogLarge(): boolean {
    return this.#isLogLarge;
  }

  get isLogNearLimit(): boolean {
    return this.#isLogNearLimit;
  }

  get fillCount(): number {
    return this.#fillCount;
  }

  get figures(): Readonly<Record<string, number | undefined>> {
    const { quotaBytes, minFreeBytes } = this.#limits;
    return { usedBytes: this.#options.usedBytes(), quotaBytes, freeBytes: this.#freeBytes, minFreeBytes };
  }

  /** Whether there is enough space that no action is needed. */
  get hasSpace(): boolean {
    return this.#state === "ok" && !this.#isLogLarge;
  }

  get limits(): SpaceLimits {
    return this.#limits;
  }

  /** Free space of the file system at the last check. Undefined if it could not be determined. */
  get freeBytes(): number | undefined {
    return this.#freeBytes;
  }

  watch(listener: (state: SpaceState) => void): Cancel {
    const own = (state: SpaceState): void => listener(state);
    this.#listeners.add(own);
    return () => this.#listeners.delete(own);
  }

  /** Starts periodic checks. Resolves after the first one. */
  start(): Promise<void> {
    this.#schedule();
    return this.check();
  }

  /** Records a write. A lot of data in a short time triggers an extra check. */
  wrote(bytes: number): void {
    this.#written += bytes;
    this.#writtenSinceFill += bytes;
    const { reserveBytes, quotaBytes } = this.#limits;
    const part = Math.min(reserveBytes, quotaBytes) / CHECKS_PER_RESERVE;
    if (this.#written < Math.max(part, MIN_BYTES_BETWEEN_CHECKS)) return;
    this.#written = 0;
    void this.check();
  }

  stop(): void {
    this.#stopped = true;
    this.#cancel?.();
    this.#listeners.clear();
  }

  /** Checks the space now. Never rejects: unknown free space counts as unlimited. */
  check(): Promise<void> {
    this.#checking ??= this.#refresh().finally(() => {
      this.#checking = undefined;
    });
    return this.#checking;
  }

  async #refresh(): Promise<void> {
    try {
      this.#freeBytes = await this.#options.freeBytes();
    } catch {
      this.#freeBytes = undefined;
    }
    if (this.#stopped) return;
    const hadSpace = this.hasSpace;
    const used = this.#options.usedBytes();
    const free = this.#freeBytes ?? Number.POSITIVE_INFINITY;
    const { quotaBytes, minFreeBytes } = this.#limits;
    const { results } = this.#options;
    const resultBytes = results?.resultBytes ?? 0;
    const spare = Math.min(quotaBytes - used, free - minFreeBytes) + resultBytes;
    this.#state = this.#stateFor(used - resultBytes, free);
    results?.resize(Math.min(RESULTS_OF_QUOTA * quotaBytes, RESULTS_OF_SPARE * spare));
    this.#isLogLarge = used >= Math.min(quotaBytes * LARGE_LOG, Math.max(free - minFreeBytes, 0));
    this.#isLogNearLimit =
      this.#isLogLarge && (used >= quotaBytes * LOG_NEAR_LIMIT || free < minFreeBytes * FREE_NEAR_LIMIT);
    if (this.#isLogLarge) this.#countFill(used + free - minFreeBytes);
    if (hadSpace && this.hasSpace) return;
    for (const listener of [...this.#listeners]) listener(this.#state);
  }

  /** @param diskBytes the size that the disk allows the log */
  #countFill(diskBytes: number): void {
    const { quotaBytes, minFreeBytes } = this.#limits;
    if (diskBytes < MIN_LOG_SPACE * minFreeBytes) return;
    if (this.#writtenSinceFill < FILL_STEP * Math.min(quotaBytes, diskBytes)) return;
    this.#writtenSinceFill = 0;
    this.#fillCount += 1;
  }

  #stateFor(used: number, free: number): SpaceState {
    const { quotaBytes, minFreeBytes, reserveBytes } = this.#limits;
    const isBeyond = (reserve: number, isCurrent: boolean): boolean => {
      const quota = quotaBytes * (isCurrent ? 1 - QUOTA_SLACK : 1);
      const minFree = minFreeBytes * (isCurrent ? 1 + FREE_SLACK : 1);
      return used >= quota + reserve || free < minFree - reserve;
    };
    if (isBeyond(reserveBytes, this.#state === "exhausted")) return "exhausted";
    return isBeyond(0, this.#state !== "ok") ? "full" : "ok";
  }

  #schedule(): void {
    if (this.#stopped) return;
    this.#cancel = this.#options.after(CHECK_INTERVAL_MS, () => {
      void this.check();
      this.#schedule();
    });
  }
}

/** Returns the size of the file system of `folder`, and the bytes that an unprivileged process may still write to it. */
export async function diskSpaceOf(
  folder: string,
): Promise<{ readonly freeBytes: number; readonly totalBytes: number }> {
  const stats = await statfs(folder);
  // Blocks are counted in `frsize`, which other runtimes may not report. On virtiofs it is 1/256 of `bsize`.
  const blockBytes = stats.frsize || stats.bsize;
  return { freeBytes: stats.bavail * blockBytes, totalBytes: stats.blocks * blockBytes };
}

export async function freeBytesOf(folder: string): Promise<number> {
  return (await diskSpaceOf(folder)).freeBytes;
}

/** Like `freeBytesOf`, but returns infinity if the free space cannot be determined. */
export function freeSpaceIn(folder: string): Promise<number> {
  return freeBytesOf(folder).catch(() => Number.POSITIVE_INFINITY);
}

/**
 * Fills in the default limits and validates the result.
 * @throws RangeError naming the invalid limit
 */
export function completeSpaceLimits(input: Partial<SpaceLimits> = {}): SpaceLimits {
  const limits = { ...DEFAULT_SPACE_LIMITS, ...defined(input, Object.keys(DEFAULT_SPACE_LIMITS)) };
  for (const [name, value] of Object.entries(limits)) {
    if (!(value >= 0)) throw new RangeError(`${name} must be 0 or more, got ${shown(value)}`);
  }
  if (limits.reserveBytes > limits.minFreeBytes) {
    throw new RangeError(
      `reserveBytes (${limits.reserveBytes}) must not exceed minFreeBytes (${limits.minFreeBytes}): the reserve is a ` +
        "part of that space",
    );
  }
  return limits;
}
