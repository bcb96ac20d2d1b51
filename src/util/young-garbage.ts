// Makes V8 free large buffers in its cheap young collections. Only the heap triggers those, so buffers that grow faster than the
// heap wait for a full collection, which pauses the whole program. Garbage on the heap restores the ratio (decision 0062).

/** The bytes of garbage for each byte of an entry. More gains nothing, and lets the young generation grow. */
const GARBAGE_PER_BYTE = 2;
/** An entry allocates about this much on the heap anyway, so a small one needs no more. */
const USUAL_BYTES = 3 * 1024;
/** A larger array would get pages of its own. */
const MAX_ARRAY_BYTES = 64 * 1024;
const SLOT_BYTES = 8;

/** Keeps the compiler from removing the allocation. */
const latest: { garbage?: unknown[] } = {};

/** Call it for each entry that is appended. */
export function paceCollections(entryBytes: number): void {
  for (let bytes = GARBAGE_PER_BYTE * entryBytes - USUAL_BYTES; bytes > 0; bytes -= MAX_ARRAY_BYTES) {
    latest.garbage = new Array(Math.ceil(Math.min(bytes, MAX_ARRAY_BYTES) / SLOT_BYTES));
  }
}
