// The limits of one call of an operator. Commands wait behind a batch of writes, on the leader and on the way to the followers.

export const MAX_BATCH_ROWS = 500;
/** The total length of the keys and values of a batch, in characters. A single row may be longer. */
export const MAX_BATCH_LENGTH = 128 * 1024;
/**
 * The entry of a batch may exceed the size limit by this much. Its name, key and result may be longer than a command's, and it
 * must still hold any row that a command can store. The transport reserves 1 KiB for the rest of a message, and needs less than half.
 */
export const BATCH_OVERHEAD_BYTES = 512;
export const MAX_PAGE_ROWS = 1_000;
