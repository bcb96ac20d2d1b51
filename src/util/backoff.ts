// Exponential backoff, shared by all retry loops.

/** A delay that doubles after each consecutive failure, up to a limit. */
export interface Backoff {
  readonly firstMs: number;
  readonly longestMs: number;
}

/** More doublings would not change the result, and could overflow to Infinity. */
const MAX_DOUBLINGS = 30;

/** @param failures the number of consecutive failures before the current one */
export function fullBackoffMs({ firstMs, longestMs }: Backoff, failures: number): number {
  return Math.min(longestMs, firstMs * 2 ** Math.min(failures, MAX_DOUBLINGS));
}

/**
 * Returns a random delay between half and all of the full backoff, so that callers that failed together do not retry together.
 * @param random returns a number in [0, 1)
 */
export function backoffMs(backoff: Backoff, failures: number, random: () => number): number {
  return fullBackoffMs(backoff, failures) * (0.5 + random() / 2);
}
