// Memory for responses, which handlers reserve before they build one. When it is used up, they wait, and connections take turns.
// While any of them waits, clients that do not read their responses are evicted.

import type { Cancel } from "../../util/clock.js";

const STALL_CHECK_MS = 1_000;
/** Checks are counted instead of time, so that a pause of this process is not blamed on its clients. */
const MAX_STALLED_CHECKS = 5;
/** A client that takes less than this in all those checks together is not reading. */
const MIN_PROGRESS_BYTES = 16 * 1024;
const MAX_ORDINARY_BYTES = 16 * 1024 * 1024;
const MIN_CLASS_BYTES = 64 * 1024;
/** The part of the budget that each spare pool has. */
const SPARE_FRACTION = 1 / 64;
/** However small the budget, the largest value can be read together with its previous one. */
const MIN_MAX_BYTES = 64 * 1024 * 1024;

/** The stream that a reservation's response is sent on. */
export interface ResponseOutput {
  readonly unsentBytes: number;
  readonly sentBytes: number;
  /** Ends the stream, because its client does not read. */
  evictStalled(): void;
}

interface Waiter {
  readonly bytes: number;
  readonly grant: () => void;
}

interface Progress {
  reservations: number;
  sentBytes: number;
  stalledChecks: number;
}

export class ResponsePool {
  #usedBytes = 0;
  /** The waiters of each connection. The connection whose turn is next comes first. */
  readonly #waiting = new Map<object, Set<Waiter>>();
  readonly #outputs = new Map<ResponseOutput, Progress>();
  /** The number of responses that contain each large piece. */
  readonly #pieces = new Map<Uint8Array, number>();
  #stallTimer: NodeJS.Timeout | undefined;

  constructor(readonly capacityBytes: number) {}

  get usedBytes(): number {
    return this.#usedBytes;
  }

  get waitingCount(): number {
    let count = 0;
    for (const { size } of this.#waiting.values()) count += size;
    return count;
  }

  /**
   * Whether a reservation may have this size now. One of any size fits while the others leave half of the pool.
   * @param heldBytes what it has already. A new reservation does not overtake those that wait.
   */
  admits(bytes: number, heldBytes: number): boolean {
    return (heldBytes > 0 || this.#waiting.size === 0) && this.#fits(bytes, heldBytes);
  }

  /** Calls `grant` when the bytes fit. It must `charge` them. */
  wait(connection: object, bytes: number, grant: () => void): Cancel {
    const waiter = { bytes, grant };
    const waiters = this.#waiting.get(connection) ?? new Set();
    this.#waiting.set(connection, waiters.add(waiter));
    this.#stallTimer ??= setInterval(() => this.#evictStalled(), STALL_CHECK_MS).unref();
    return () => {
      if (!waiters.delete(waiter)) return;
      if (waiters.size === 0) this.#waiting.delete(connection);
      this.grantWaiting();
    };
  }

  /** Call `grantWaiting` after releasing bytes with a negative number. */
  charge(bytes: number): void {
    this.#usedBytes += bytes;
  }

  /** Charges or releases a piece that counts once, however many responses contain it. */
  chargePiece(piece: Uint8Array, change: 1 | -1): void {
    const before = this.#pieces.get(piece) ?? 0;
    if (before + change === 0) this.#pieces.delete(piece);
    else this.#pieces.set(piece, before + change);
    if (before === 0 || before + change === 0) this.#usedBytes += change * piece.length;
  }

  /** Counts the reservations of a stream, which is watched for progress while it has any. */
  track(output: ResponseOutput, change: 1 | -1): void {
    const progress = this.#outputs.get(output) ?? {
      reservations: 0,
      sentBytes: output.sentBytes,
      stalledChecks: 0,
    };
    progress.reservations += change;
    if (progress.reservations === 0) this.#outputs.delete(output);
    else this.#outputs.set(output, progress);
  }

  grantWaiting(): void {
    if (this.#waiting.size === 0) return;
    for (const [connection, waiters] of this.#waiting) {
      const [first] = waiters;
      if (first === undefined || !this.#fits(first.bytes, 0)) return;
      waiters.delete(first);
      this.#waiting.delete(connection);
      if (waiters.size > 0) this.#waiting.set(connection, waiters);
      first.grant();
    }
  }

  #fits(bytes: number, heldBytes: number): boolean {
    return this.#usedBytes - heldBytes + Math.min(bytes, this.capacityBytes / 2) <= this.capacityBytes;
  }

  #evictStalled(): void {
    if (this.#waiting.size === 0) {
      clearInterval(this.#stallTimer);
      this.#stallTimer = undefined;
      return;
    }
    for (const [output, progress] of [...this.#outputs]) {
      if (output.unsentBytes === 0 || output.sentBytes - progress.sentBytes >= MIN_PROGRESS_BYTES) {
        progress.sentBytes = output.sentBytes;
        progress.stalledChecks = 0;
      } else progress.stalledChecks += 1;
      if (progress.stalledChecks >= MAX_STALLED_CHECKS) output.evictStalled();
    }
  }
}

/**
 * Slow clients can fill a pool for minutes, and must not delay responses that are much smaller than theirs. So large responses have
 * a pool of their own, and beside the ordinary pool there is a small spare one for each power of two.
 */
export class ResponsePools {
  /** The size of the largest reservation. */
  readonly maxBytes: number;
  readonly #ordinary: ResponsePool;
  readonly #large: ResponsePool;
  /** In ascending order of size. */
  readonly #classes: { readonly maxBytes: number; readonly pools: readonly ResponsePool[] }[] = [];
  readonly #all: ResponsePool[];

  /** @param budgetBytes the limit `maxCallMemoryBytes` */
  constructor(budgetBytes: number) {
    this.#ordinary = new ResponsePool(budgetBytes / 4);
    this.#large = new ResponsePool(budgetBytes / 4);
    this.#all = [this.#ordinary, this.#large];
    this.maxBytes = Math.max(1.5 * budgetBytes, MIN_MAX_BYTES);
    const maxOrdinaryBytes = Math.min(MAX_ORDINARY_BYTES, this.#ordinary.capacityBytes / 2);
    const spareBytes = budgetBytes * SPARE_FRACTION;
    for (
      let maxBytes = MIN_CLASS_BYTES;
      maxBytes <= Math.min(maxOrdinaryBytes, spareBytes / 2);
      maxBytes *= 2
    ) {
      const spare = new ResponsePool(spareBytes);
      this.#all.push(spare);
      this.#classes.push({ maxBytes, pools: [this.#ordinary, spare] });
    }
    this.#classes.push({ maxBytes: maxOrdinaryBytes, pools: [this.#ordinary] });
  }

  get usedBytes(): number {
    return this.#all.reduce((sum, pool) => sum + pool.usedBytes, 0);
  }

  /** A call that waits for a spare pool waits for the ordinary one too. */
  get waitingCount(): number {
    return this.#ordinary.waitingCount + this.#large.waitingCount;
  }

  /** Returns the pools that can hold a reservation of this size, in the order of preference. */
  poolsFor(bytes: number): readonly ResponsePool[] {
    return this.#classes.find(({ maxBytes }) => bytes <= maxBytes)?.pools ?? [this.#large];
  }
}
