// The highest index that a replica has ever applied. A state in memory forgets it at a restart, and one on disk after a crash. The
// file is written before any result is handed out, but never flushed. A power cut can therefore lower it, so its second line
// names the boot of the operating system, and the last entry that an earlier boot may have applied. The third line, if
// any, has the `CommandEffects` of the state machine.

import { randomUUID } from "node:crypto";
import {
  closeSync,
  constants,
  existsSync,
  mkdirSync,
  openSync,
  readFileSync,
  rmSync,
  writeFileSync,
  writeSync,
} from "node:fs";
import { join } from "node:path";
import type { LogIndex } from "../../../raft/core/types.js";
import type { CommandEffects } from "../../../raft/runtime/ports/machine-hooks.js";
import type { Cancel, Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";

const FILE_NAME = "applied";
/** A node may have more groups than file descriptors. */
const KEEP_OPEN_MS = 250;

const FORMAT = /^(\d{1,20})\n(?:(\S+) (\d{1,20})\n(?:effects (.+)\n)?)?/;

let bootId: string | undefined;

/** Only Linux identifies its boots. Elsewhere, each process counts as one. */
function currentBoot(): string {
  try {
    bootId ??= readFileSync("/proc/sys/kernel/random/boot_id", "latin1").trim();
  } catch {
    bootId = randomUUID();
  }
  return bootId;
}

interface Mark {
  readonly index: LogIndex;
  /** Undefined unless this boot has written the file. */
  readonly unknownUpTo: LogIndex | undefined;
  readonly effects: string | undefined;
}

function readMark(folder: string): Mark {
  const file = join(folder, FILE_NAME);
  const text = existsSync(file) ? readFileSync(file, "latin1") : "";
  const [, index = 0, boot, unknownUpTo = 0, effects] = FORMAT.exec(text) ?? [];
  return {
    index: BigInt(index),
    unknownUpTo: boot === currentBoot() ? BigInt(unknownUpTo) : undefined,
    effects,
  };
}

/** Returns 0 if the file is absent or damaged. */
export function readAppliedMark(folder: string): LogIndex {
  return readMark(folder).index;
}

/** Lets a state machine check its replay against the effects that the previous process has noted. */
export function expectNotedEffects(folder: string, machine: CommandEffects): void {
  const { effects } = readMark(folder);
  if (effects !== undefined) machine.expect(effects, join(folder, FILE_NAME));
}

/** Makes a stopped replica assume that any entry of its log may have been applied, as by a member that is lost. */
export function doubtAppliedMark(folder: string): void {
  const { index, unknownUpTo } = readMark(folder);
  if (unknownUpTo !== undefined) writeFileSync(join(folder, FILE_NAME), `${index}\n`);
}

export class AppliedMark {
  #index: LogIndex;
  readonly #unknownUpTo: LogIndex;
  readonly #secondLine: string;
  #descriptor: number | undefined;
  #cancelClosing: Cancel | undefined;
  #hasWarned = false;
  #hasFolder = false;

  constructor(
    private readonly folder: string,
    lastIndexAtStart: LogIndex,
    private readonly clock: Clock,
    private readonly logger: Logger,
  ) {
    const { index, unknownUpTo = lastIndexAtStart } = readMark(folder);
    this.#index = index;
    this.#unknownUpTo = unknownUpTo;
    this.#secondLine = `${currentBoot()} ${unknownUpTo}\n`;
  }

  get index(): LogIndex {
    return this.#index;
  }

  /** Whether it is certain that the replica has never applied this entry. */
  excludes(index: LogIndex): boolean {
    return index > this.#index && index > this.#unknownUpTo;
  }

  raise(index: LogIndex, effects?: CommandEffects): void {
    if (index <= this.#index) return;
    this.#index = index;
    const thirdLine = effects === undefined ? "" : `effects ${effects.describe()}\n`;
    try {
      // Whatever remains of a longer text is ignored.
      writeSync(this.#descriptor ?? this.#open(), `${index}\n${this.#secondLine}${thirdLine}`, 0);
    } catch (error) {
      // A full disk must not keep the replica from applying the deletions that free it.
      if (!this.#hasWarned)
        this.logger.warn({ folder: this.folder, error }, "the applied index could not be noted");
      this.#hasWarned = true;
      this.#discard();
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

  /** An outdated file would pass for proof at the next start. */
  #discard(): void {
    this.#hasFolder = false;
    this.close();
    try {
      rmSync(join(this.folder, FILE_NAME), { force: true });
    } catch {
      // The failed write has been reported.
    }
  }

  #open(): number {
    if (!this.#hasFolder) mkdirSync(this.folder, { recursive: true });
    this.#hasFolder = true;
    this.#descriptor = openSync(join(this.folder, FILE_NAME), constants.O_WRONLY | constants.O_CREAT);
    this.#cancelClosing = this.clock.after(KEEP_OPEN_MS, () => this.close());
    return this.#descriptor;
  }
}
