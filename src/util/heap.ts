// The sizes of V8's generations. The old one holds whatever lives longer than a moment, and a process that fills it ends.

import { getHeapSpaceStatistics, getHeapStatistics } from "node:v8";
import { resourceLimits } from "node:worker_threads";
import { memoryShare } from "./memory-limit.js";

const MIB = 1024 * 1024;
/** The size of V8's young generation, in semi-spaces. */
const SEMI_SPACES = 3;

/** It includes the garbage that has not been collected yet. */
export function oldGenerationBytes(): number {
  const spaces = getHeapSpaceStatistics().filter(({ space_name }) => !space_name.startsWith("new_"));
  return spaces.reduce((sum, { space_used_size }) => sum + space_used_size, 0);
}

/** How much can be allocated between two young collections. */
export function youngCapacityBytes(): number {
  const young = getHeapSpaceStatistics().find(({ space_name }) => space_name === "new_space");
  return young === undefined ? 0 : young.space_used_size + young.space_available_size;
}

/** V8's figure includes the young generation, which lasting data cannot use. In a small heap, that is a large part. */
export function heapLimitBytes(): number {
  const totalBytes = getHeapStatistics().heap_size_limit;
  // The flags hold for all threads, and override the `resourceLimits` of a worker.
  const percentage = flagValue("max-old-space-size-percentage");
  if (percentage > 0) return memoryShare(percentage / 100, totalBytes);
  const oldMib = flagValue("max-old-space-size");
  if (oldMib > 0) return Math.min(totalBytes, oldMib * MIB);
  // V8 gives the young generation up to a fifth of this total.
  if (flagValue("max-heap-size") > 0) return 0.8 * totalBytes;
  const youngMib = SEMI_SPACES * flagValue("max-semi-space-size") || resourceLimits.maxYoungGenerationSizeMb;
  return totalBytes - (youngMib ?? 0) * MIB;
}

/** Returns 0 if Node.js was started without the flag. */
function flagValue(name: string): number {
  const flags = [process.env["NODE_OPTIONS"], ...process.execArgv].join(" ").replaceAll("_", "-");
  return Number([...flags.matchAll(new RegExp(`--${name}[= ]([\\d.]+)`, "g"))].at(-1)?.[1] ?? 0);
}
