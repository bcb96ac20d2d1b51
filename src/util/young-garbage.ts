// Makes V8 free large buffers in its cheap young collections. Only the heap triggers those, so buffers that grow faster than the
// heap wait for a full collection, which pauses the whole program. Garbage on the heap restores the ratio (decision 0062).

import { heapLimitBytes, oldGenerationBytes, youngCapacityBytes } from "./heap.js";

const MIB = 1024 * 1024;
/** This much data fills the young generation once. Its copies then stay below the growth at which V8 begins a full collection. */
const DATA_PER_COLLECTION = 5 * MIB;
/** An entry allocates enough on the heap to pay for this much of its data. */
const FREE_DATA_BYTES = 1024;
/** V8's largest default. A program that has chosen more must not pay for filling it. */
const MAX_CAPACITY_BYTES = 64 * MIB;
/** V8 lets a smaller heap grow so little that a full collection begins before the young generation is full. Garbage then only costs. */
export const MIN_PACED_HEAP_BYTES = 2048 * MIB;
/** The same holds for a heap that is nearly full. */
const MIN_ROOM_BYTES = 256 * MIB;
/** V8 resizes the young generation with the load, so its capacity is read again after this much data. */
const DATA_PER_READING = MIB;
/** A larger array would get pages of its own. */
const MAX_ARRAY_BYTES = 64 * 1024;
const SLOT_BYTES = 8;

let capacityBytes = 0;
let dataUntilReading = 0;
/** Keeps the compiler from removing the allocation. */
const latest: { garbage?: unknown[] } = {};

/** Call it for each entry that is appended, and for each chunk of a snapshot. */
export function paceCollections(dataBytes: number): void {
  if (dataBytes <= FREE_DATA_BYTES) return;
  dataUntilReading -= dataBytes;
  if (dataUntilReading < 0) {
    capacityBytes = capacityToFill();
    dataUntilReading = DATA_PER_READING;
  }
  // A snapshot may be one huge chunk, for which one collection is enough.
  const share = Math.min(1, (dataBytes - FREE_DATA_BYTES) / DATA_PER_COLLECTION);
  for (let left = share * capacityBytes; left > 0; left -= MAX_ARRAY_BYTES) {
    latest.garbage = new Array(Math.ceil(Math.min(left, MAX_ARRAY_BYTES) / SLOT_BYTES));
  }
}

function capacityToFill(): number {
  // Bun has another engine, and its older versions throw when asked for the spaces of V8.
  if ("bun" in process.versions) return 0;
  const limitBytes = heapLimitBytes();
  if (limitBytes < MIN_PACED_HEAP_BYTES || limitBytes - oldGenerationBytes() < MIN_ROOM_BYTES) return 0;
  return Math.min(youngCapacityBytes(), MAX_CAPACITY_BYTES);
}
