// Makes V8 free large buffers in its cheap young collections. Only the heap triggers those, so buffers that grow faster than the
// heap wait for a full collection, which pauses the whole program. Garbage on the heap restores the ratio (decision 0062).

/** The bytes of garbage for each byte of data. More gains nothing, and takes more memory. */
const GARBAGE_PER_BYTE = 3;
/** An entry allocates about this much on the heap anyway, so a small one needs no more. */
const USUAL_BYTES = 3 * 1024;
/** A snapshot may be one huge chunk, which must not block the thread for long. */
const MAX_GARBAGE_BYTES = 16 * 1024 * 1024;
/** A larger array would get pages of its own. */
const MAX_ARRAY_BYTES = 64 * 1024;
const SLOT_BYTES = 8;

/** Keeps the compiler from removing the allocation. */
const latest: { garbage?: unknown[] } = {};

/** Call it for each entry that is appended, and for each chunk of a snapshot. */
export function paceCollections(dataBytes: number): void {
  const garbageBytes = Math.min(GARBAGE_PER_BYTE * dataBytes - USUAL_BYTES, MAX_GARBAGE_BYTES);
  for (let left = garbageBytes; left > 0; left -= MAX_ARRAY_BYTES) {
    latest.garbage = new Array(Math.ceil(Math.min(left, MAX_ARRAY_BYTES) / SLOT_BYTES));
  }
}
