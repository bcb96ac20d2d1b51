// Warns while there is still time to act: a process whose heap is full ends at once, and again when it replays the same commands.

import { constants, type NodeGCPerformanceDetail, PerformanceObserver } from "node:perf_hooks";
import { getHeapSpaceStatistics, getHeapStatistics } from "node:v8";
import { resourceLimits } from "node:worker_threads";
import type { Cancel, Logger } from "../../raft/runtime/ports.js";
import { memoryShare } from "../../util/memory-limit.js";

const MIB = 1024 * 1024;
/** A replica that installs a snapshot holds two states for a while. */
const WARNING_SHARE = 0.5;
/** The warning is repeated only after the use has fallen below this share. */
const CLEAR_SHARE = 0.3;
/** The size of V8's young generation, in semi-spaces. */
const SEMI_SPACES = 3;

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
  const { detail } = entry as { readonly detail: NodeGCPerformanceDetail };
  return detail.kind === constants.NODE_PERFORMANCE_GC_MAJOR;
}

function oldGenerationBytes(): number {
  const spaces = getHeapSpaceStatistics().filter(({ space_name }) => !space_name.startsWith("new_"));
  return spaces.reduce((sum, { space_used_size }) => sum + space_used_size, 0);
}

/** V8's figure includes the young generation, which a state cannot use. In a small heap, that is a large part. */
function heapLimitBytes(): number {
  const totalBytes = getHeapStatistics().heap_size_limit;
  // The flags hold for all threads, and override the `resourceLimits` of a worker.
  const percentage = flagValue("max-old-space-size-percentage");
  if (percentage > 0) return memoryShare(percentage / 100, totalBytes);
  const oldMib = flagValue("max-old-space-size");
  if (oldMib > 0) return Math.min(totalBytes, oldMib * MIB);
  const youngMib = SEMI_SPACES * flagValue("max-semi-space-size") || resourceLimits.maxYoungGenerationSizeMb;
  return totalBytes - (youngMib ?? 0) * MIB;
}

/** Returns 0 if Node.js was started without the flag. */
function flagValue(name: string): number {
  const flags = [process.env["NODE_OPTIONS"], ...process.execArgv].join(" ").replaceAll("_", "-");
  return Number([...flags.matchAll(new RegExp(`--${name}[= ]([\\d.]+)`, "g"))].at(-1)?.[1] ?? 0);
}
