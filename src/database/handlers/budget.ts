// Bounds what one command can make the library do. Costs are counted, not measured, so a command that exceeds its budget fails on
// every replica. Changing a limit or a cost changes which commands are applied, so it would need a new format.

import { LIMIT_MESSAGES } from "../protocol/values/library-limits.js";

const MIB = 1024 * 1024;

/** A step is about as much work as reading one property of the state. */
const MAX_STEPS = 10_000_000;
export const MAX_BYTES = 128 * MIB;
/** The limit for an encoded result or rejection, in characters. */
export const MAX_RESULT_LENGTH = 16 * MIB;

/** Estimates of the memory in use, in bytes. */
export const Cost = {
  /** One element of an array. */
  slot: 8,
  /** One change that can be undone. */
  change: 128,
  /** One object that the library keeps track of. */
  object: 256,
} as const;

export class Budget {
  /** Queries and the commands of format 1 have no budget. */
  static readonly UNLIMITED = new Budget(Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY);

  constructor(
    private steps: number = MAX_STEPS,
    private bytes: number = MAX_BYTES,
  ) {}

  get isLimited(): boolean {
    return this !== Budget.UNLIMITED;
  }

  allows(steps: number, bytes: number): boolean {
    return steps <= this.steps && bytes <= this.bytes;
  }

  work(steps: number): void {
    this.steps -= steps;
    this.check();
  }

  allocate(bytes: number): void {
    this.bytes -= bytes;
    this.check();
  }

  /** @throws RangeError from the moment at which a limit is exceeded, so a handler gains nothing by catching it */
  check(): void {
    if (this.steps >= 0 && this.bytes >= 0) return;
    const message =
      this.steps < 0 ? LIMIT_MESSAGES.steps(MAX_STEPS / 1e6) : LIMIT_MESSAGES.data(MAX_BYTES / MIB);
    throw new RangeError(message);
  }
}
