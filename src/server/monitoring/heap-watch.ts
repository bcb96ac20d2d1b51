// Warns while there is still time to act: a process whose heap is full ends at once, and again when it replays the same commands.

import { constants, PerformanceObserver } from "node:perf_hooks";
import type { Cancel } from "../../util/clock.js";
import { heapLimitBytes, oldGenerationBytes } from "../../util/heap.js";
import type { Logger } from "../../util/logger.js";

/** A replica that installs a snapshot holds two states for a while. */
const WARNING_SHARE = 0.5;
/** The warning is repeated only after the use has fallen below this share. */
const CLEAR_SHARE = 0.3;

/** Looks at the heap after each full garbage collection, because only then is its size that of live data. */
export function watchHeap(logger: Logger, hasStateInMemory: () => boolean): Cancel {
  const limitBytes = heapLimitBytes();
  let hasWarned = false;
  const observer = new PerformanceObserver((entries) => {
    if (!entries.getEntries().some(isFullCollection)) return;
    const usedBytes = oldGenerationBytes();
    if (usedBytes < CLEAR_SHARE * limitBytes) hasWarned = false;
    if (usedBytes < WARNING_SHARE * limitBytes || hasWarned || !hasStateInMemory()) return;
    hasWarned = true;
    logger.warn(
      { usedBytes, limitBytes, needsAction: true },
      "the heap is more than half full, and a state in memory needs room for a copy when it is restored or migrated: " +
        "raise --max-old-space-size on every node, and consider moving the state into a database, whose tables are on disk",
    );
  });
  observer.observe({ entryTypes: ["gc"] });
  return () => observer.disconnect();
}

function isFullCollection(entry: object): boolean {
  const { detail } = entry as { readonly detail: { readonly kind: number } };
  return detail.kind === constants.NODE_PERFORMANCE_GC_MAJOR;
}
