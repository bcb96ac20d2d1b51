// Accounts for the disk space of the snapshots of all groups of a process, which share the disk with the log. An incoming body
// counts in full from the start. Bodies that are not being received or installed are evicted when space is needed.

import { existsSync, renameSync, statSync } from "node:fs";
import { readdir, rm } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { SerialQueue } from "../../../util/serial-queue.js";
import { DEFAULT_SPACE_LIMITS, freeBytesOf } from "../space-guard.js";
import { BYTES_BETWEEN_CHECKS, noDiskSpace, PARTIAL, RECEIVED, TEMPORARY } from "./snapshot-file.js";

/** Options that control how much disk space snapshots must leave free. */
export interface SnapshotSpaceOptions {
  /**
   * Bytes that snapshots must leave free in the file system, for the log. Default 128 MiB, which is as much as the log may write
   * beyond its own limits.
   */
  readonly keepFreeBytes?: number | undefined;
  /**
   * The free space below which new commands are refused. Creating a local snapshot fails before it would cross this limit, unless
   * the limit was already crossed. Default: `keepFreeBytes`.
   */
  readonly minFreeBytes?: number | undefined;
  /** Returns the free space of the file system in bytes. Default: queries the operating system. */
  readonly freeBytes?: (() => Promise<number>) | undefined;
}

/** A body that is being received or is waiting to be installed. Its files are never evicted. */
export interface HeldBody {
  /** The path of its file, without the suffix. */
  readonly path: string;
  /** Returns the bytes still to be written: the rest of the body, and the state that it is restored to. */
  missingBytes: () => number;
}

interface IdleBody extends Pick<HeldBody, "path"> {
  readonly file: string;
  readonly bytes: number;
  readonly changedMs: number;
}

/** Reserves disk space for the snapshots of all stores on one disk, so that they leave enough free for the log. */
export class SnapshotSpace {
  readonly #keepFreeBytes: number;
  /** Bytes needed in addition to `#keepFreeBytes` for commands to be accepted. */
  readonly #commandBytes: number;
  readonly #freeBytes: () => Promise<number>;
  readonly #held = new Set<HeldBody>();
  /** Folders that may contain unused bodies. */
  readonly #folders = new Set<string>();
  /** Serializes reservations, so that each is checked together with all earlier ones. */
  readonly #serial = new SerialQueue();

  /** @param folder any folder on the disk to account for */
  constructor(folder: string, options: SnapshotSpaceOptions = {}) {
    folder = resolve(folder);
    const { keepFreeBytes = DEFAULT_SPACE_LIMITS.reserveBytes, freeBytes = () => freeBytesOf(folder) } =
      options;
    const { minFreeBytes = keepFreeBytes } = options;
    this.#keepFreeBytes = keepFreeBytes;
    this.#commandBytes = Math.max(minFreeBytes - keepFreeBytes, 0);
    this.#freeBytes = freeBytes;
  }

  hold(path: string): HeldBody {
    const held = { path, missingBytes: () => 0 };
    this.#held.add(held);
    return held;
  }

  release(held: HeldBody): void {
    this.#held.delete(held);
    this.#folders.add(dirname(held.path));
  }

  /** Registers the folder of a newly opened store, and releases old holds in it. No other process uses the folder any more. */
  enter(folder: string): void {
    for (const held of this.#held) if (dirname(held.path) === folder) this.#held.delete(held);
    this.#folders.add(folder);
  }

  /**
   * Reserves space for the bytes of a body that are still to be written.
   * @throws StorageFault `noSpace`
   */
  promise(held: HeldBody, file: string, missingBytes: () => number): Promise<void> {
    return this.#serial.add(async () => {
      await this.#require(file, missingBytes());
      held.missingBytes = missingBytes;
    });
  }

  /**
   * Checks that there is still space for all reservations, plus `moreBytes`.
   * @throws StorageFault `noSpace`
   */
  check(file: string, moreBytes = 0): Promise<void> {
    return this.#serial.add(() => this.#require(file, moreBytes));
  }

  /**
   * Returns the extra bytes that must be free at each check while a local snapshot is written, so that it does not cause commands
   * to be refused.
   */
  async bytesForCommands(): Promise<number> {
    const { free, needed } = await this.#refresh(this.#commandBytes);
    return this.#commandBytes === 0 || free < needed ? 0 : this.#commandBytes + BYTES_BETWEEN_CHECKS;
  }

  /** Ensures that `bytes` are available, evicting unused bodies if necessary. */
  async #require(file: string, bytes: number): Promise<void> {
    let { free, needed } = await this.#refresh(bytes);
    if (free >= needed) return;
    const idle = await this.#allIdle();
    // Evict only if that would free enough space.
    if (free + idle.reduce((sum, each) => sum + each.bytes, 0) >= needed) {
      for (const each of idle.sort((a, b) => a.changedMs - b.changedMs)) {
        await this.#remove(each);
        ({ free, needed } = await this.#refresh(bytes));
        if (free >= needed) return;
      }
    }
    throw noDiskSpace(file, `the disk has ${free} bytes left, and ${needed} are needed`);
  }

  /** Returns the free and the needed bytes. Unknown free space counts as unlimited. */
  async #refresh(bytes: number): Promise<{ free: number; needed: number }> {
    const free = await this.#freeBytes().catch(() => Number.POSITIVE_INFINITY);
    // Sum up after reading the free space. Otherwise bytes that arrive in between would count twice.
    let needed = bytes + this.#keepFreeBytes;
    for (const { missingBytes } of this.#held) needed += missingBytes();
    return { free, needed };
  }

  /** Removes the unused bodies in a folder, except for the newest `keep`. */
  async trim(folder: string, keep: number): Promise<void> {
    const idle = await this.#idleIn(folder);
    for (const each of idle.sort((a, b) => b.changedMs - a.changedMs).slice(keep)) await this.#remove(each);
  }

  async #allIdle(): Promise<IdleBody[]> {
    const all: IdleBody[] = [];
    for (const folder of [...this.#folders]) {
      // Most groups have no unused bodies, so their folders are not scanned again.
      this.#folders.delete(folder);
      const idle = await this.#idleIn(folder);
      if (idle.length > 0) this.#folders.add(folder);
      all.push(...idle);
    }
    return all;
  }

  async #idleIn(folder: string): Promise<IdleBody[]> {
    const idle: IdleBody[] = [];
    for (const name of existsSync(folder) ? await readdir(folder) : []) {
      if (!name.endsWith(PARTIAL) && !name.endsWith(RECEIVED)) continue;
      const file = join(folder, name);
      const path = file.slice(0, file.lastIndexOf("."));
      // The file may have been renamed meanwhile.
      const found = statSync(file, { throwIfNoEntry: false });
      if (found === undefined || this.#isHeld(path)) continue;
      idle.push({ path, file, bytes: found.size, changedMs: found.mtimeMs });
    }
    return idle;
  }

  /** Removes a body. A failure is ignored: only the free space matters, and the caller checks that again. */
  async #remove({ path, file }: IdleBody): Promise<void> {
    if (this.#isHeld(path) || !existsSync(file)) return;
    try {
      // Rename synchronously, so that a body that is about to be removed is not reused.
      const evicted = file + TEMPORARY;
      renameSync(file, evicted);
      await rm(evicted, { force: true });
    } catch {}
  }

  #isHeld(path: string): boolean {
    for (const held of this.#held) if (held.path === path) return true;
    return false;
  }
}
