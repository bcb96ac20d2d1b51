// Counts V8's garbage collections.

import { GCProfiler } from "node:v8";
import { heapLimitBytes } from "../../src/util/heap.js";
import { MIN_PACED_HEAP_BYTES } from "../../src/util/young-garbage.js";

/** False on a machine with less than about 4 GiB of memory. */
export const PACES_COLLECTIONS = heapLimitBytes() >= MIN_PACED_HEAP_BYTES;

/** A full collection counts too, because it also empties the young generation, and V8 may choose one at any time. */
export async function collectionsDuring(work: () => unknown): Promise<number> {
  const profiler = new GCProfiler();
  profiler.start();
  await work();
  const { statistics } = profiler.stop();
  return statistics.filter(({ gcType }) => gcType === "Scavenge" || gcType === "MarkSweepCompact").length;
}
