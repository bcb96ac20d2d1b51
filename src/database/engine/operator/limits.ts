// The limits of one call of an operator. Commands wait behind a batch of writes, on the leader and on the way to the followers.

export const MAX_BATCH_ROWS = 500;
/** The total length of the keys and values of a batch, in characters. A single row may be longer. */
export const MAX_BATCH_LENGTH = 128 * 1024;
/**
 * The entry of a batch may exceed the size limit by this much. An import must be able to write the largest row that a command can
 * store, although a batch may have a longer name, idempotency key and result than that command. The entry still fits into a message:
 * the transport allows 1,024 bytes beyond the limit, and the message's other fields take less than 512 of those.
 */
export const BATCH_OVERHEAD_BYTES = 512;
export const MAX_PAGE_ROWS = 1_000;
