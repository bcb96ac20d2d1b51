// Flags for child processes that must work within a small heap.

/** Node.js 26 marks such a heap continuously, which more than doubles the CPU time. The limit is the same without that. */
export const NO_INCREMENTAL_MARKING = "--no-incremental-marking";

export function smallHeap(mib: number): string[] {
  return [`--max-old-space-size=${mib}`, NO_INCREMENTAL_MARKING];
}
