// The memory that a call has reserved for its response, from before the handler builds it until the client has read it.

import { type Encoded, piecesOf } from "../wire/byte-chain.js";
import type { MemoryAccount } from "./memory-budget.js";
import type { ResponsePool } from "./response-pool.js";

/** Smaller responses never wait. The budget of calls covers them once they are built. */
const UNRESERVED_BYTES = 32 * 1024;
/** Only pieces of this size are worth checking for being shared. */
const SHARED_PIECE_BYTES = 32 * 1024;

/**
 * A handler's view of its reservation. The server releases it when the next response has been sent. A stream that reads must not
 * reuse its messages, because the server empties them once they are encoded.
 */
export interface ResponseMemory {
  /** The largest possible reservation. */
  readonly maxBytes: number;
  /** Raises the reservation to `bytes`. Returns false if that is not possible now. */
  tryReserve(bytes: number): boolean;
  /**
   * Releases the reservation, and waits for a new one. The handler must drop what it has built, because waiting calls are not
   * counted. Resolves without a reservation if `signal` aborts.
   */
  reserve(bytes: number, signal: AbortSignal): Promise<void>;
  /** While set, the reservation outlasts a response, because the handler has built further ones. */
  keep(isKept: boolean): void;
  release(): void;
}

/** Callers in the same process, and servers other than ours, have no memory budget. */
export const UNLIMITED_MEMORY: ResponseMemory = {
  maxBytes: Number.POSITIVE_INFINITY,
  tryReserve: () => true,
  reserve: () => Promise.resolve(),
  keep: () => {},
  release: () => {},
};

/** @param purpose a client is told to repeat a read that is evicted */
export function responseMemoryOf(context: object, purpose: "read" | "write"): ResponseMemory {
  const reservation = "reservation" in context ? context.reservation : undefined;
  if (!(reservation instanceof Reservation)) return UNLIMITED_MEMORY;
  reservation.isRead = purpose === "read";
  return reservation;
}

/** Lets the server empty each message of a stream once it is encoded, so that a slow or idle reader holds only bytes. */
export function markAsRead(context: object): void {
  responseMemoryOf(context, "read");
}

const NO_PIECES: readonly Uint8Array[] = [];

export class Reservation implements ResponseMemory {
  isRead = false;
  /** See `keepChargedUntil` of a call's context. */
  remainingWork: Promise<unknown> | undefined;
  #pool: ResponsePool | undefined;
  /** The whole size, including `#pieces`. */
  #bytes = 0;
  /** The large pieces of the encoded response, which other responses may share. */
  #pieces = NO_PIECES;
  #isKept = false;

  constructor(private readonly account: MemoryAccount) {}

  get maxBytes(): number {
    return this.account.connection.pools.maxBytes;
  }

  get isHeld(): boolean {
    return this.#pool !== undefined;
  }

  tryReserve(bytes: number): boolean {
    if (bytes <= UNRESERVED_BYTES || bytes <= this.#bytes) return true;
    const pool = this.account.connection.pools
      .poolsFor(bytes)
      .find((each) => each.admits(bytes, each === this.#pool ? this.#bytes : 0));
    if (bytes > this.maxBytes || pool === undefined) return false;
    this.#hold(pool, bytes);
    return true;
  }

  reserve(wanted: number, signal: AbortSignal): Promise<void> {
    const bytes = Math.min(wanted, this.maxBytes);
    this.release();
    if (signal.aborted || this.tryReserve(bytes)) return Promise.resolve();
    const { connection } = this.account;
    return new Promise((resolve) => {
      const stopWaiting = (): void => {
        signal.removeEventListener("abort", abort);
        for (const cancel of cancels) cancel();
        resolve();
      };
      const abort = (): void => {
        stopWaiting();
        // Leaving one queue can move the other, which may have granted the reservation.
        this.release();
      };
      const cancels = connection.pools.poolsFor(bytes).map((pool) =>
        pool.wait(connection, bytes, () => {
          this.#hold(pool, bytes);
          stopWaiting();
        }),
      );
      signal.addEventListener("abort", abort);
    });
  }

  keep(isKept: boolean): void {
    this.#isKept = isKept;
  }

  release(): void {
    if (this.#pool !== undefined) this.#hold(undefined, 0);
  }

  /** Replaces the handler's estimate by the size of the response. */
  encoded(response: Encoded): void {
    if (this.#pool === undefined || this.#isKept) return;
    const large = piecesOf(response).filter(({ length }) => length >= SHARED_PIECE_BYTES);
    this.#hold(this.#pool, response.length, large);
  }

  /** Must be called when a message of a stream has been sent. */
  sent(): void {
    if (!this.#isKept) this.release();
  }

  /** Must be called when the handler has returned, and its last response is queued. */
  finish(): void {
    if (this.#pool === undefined) return;
    const release = (): void => this.account.whenSent(() => this.release());
    if (this.remainingWork === undefined) release();
    else void this.remainingWork.then(release);
  }

  #hold(pool: ResponsePool | undefined, bytes: number, pieces = NO_PIECES): void {
    const former = this.#pool;
    const formerBytes = this.#bytes;
    this.#charge(-1);
    this.#pool = pool;
    this.#bytes = bytes;
    this.#pieces = pieces;
    this.#charge(1);
    this.account.cover(bytes - formerBytes);
    if (pool !== former) {
      former?.track(this.account, -1);
      pool?.track(this.account, 1);
    }
    former?.grantWaiting();
  }

  #charge(change: 1 | -1): void {
    let ownBytes = this.#bytes;
    for (const piece of this.#pieces) {
      this.#pool?.chargePiece(piece, change);
      ownBytes -= piece.length;
    }
    this.#pool?.charge(change * ownBytes);
  }
}
