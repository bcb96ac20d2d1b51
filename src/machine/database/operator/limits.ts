// The limits of one call of an operator. Commands wait behind a batch of writes, on the leader and on the way to the followers.

export const MAX_BATCH_ROWS = 500;
/** The total length of the keys and values of a batch, in characters. A single row may be longer. */
export const MAX_BATCH_LENGTH = 128 * 1024;
export const MAX_PAGE_ROWS = 1_000;
